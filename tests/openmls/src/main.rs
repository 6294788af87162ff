//! One openmls member of one group: `openmls-driver USER DEVICE`. It reads a JSON command from each
//! line of stdin and answers with one line. Binary fields are base64. The test makes the requests.

use std::error::Error;

use data_encoding::BASE64;
use openmls::prelude::tls_codec::{Deserialize as _, Serialize as _};
use openmls::prelude::*;
use openmls_basic_credential::SignatureKeyPair;
use openmls_rust_crypto::OpenMlsRustCrypto;
use serde_json::{Value, json};

const SUITE: Ciphersuite = Ciphersuite::MLS_128_DHKEMX25519_AES128GCM_SHA256_Ed25519;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Member {
    provider: OpenMlsRustCrypto,
    signer: SignatureKeyPair,
    credential: CredentialWithKey,
    group: Option<MlsGroup>,
}

fn main() -> Result<()> {
    let identity = std::env::args().skip(1).collect::<Vec<_>>().join("\0");
    let signer = SignatureKeyPair::new(SUITE.signature_algorithm())?;
    let credential = CredentialWithKey {
        credential: BasicCredential::new(identity.into_bytes()).into(),
        signature_key: signer.public().into(),
    };
    let mut member = Member { provider: Default::default(), signer, credential, group: None };
    for line in std::io::stdin().lines() {
        let answer = member.run(&serde_json::from_str(&line?)?);
        println!("{}", answer.unwrap_or_else(|error| json!({"ok": false, "error": format!("{error:?}")})));
    }
    Ok(())
}

impl Member {
    fn run(&mut self, command: &Value) -> Result<Value> {
        let Self { provider, signer, credential, group } = self;
        let bytes = |name: &str| BASE64.decode(command[name].as_str().unwrap_or("").as_bytes());
        let mut answer = json!({"ok": true});
        match (command["do"].as_str().ok_or("no command")?, group.as_mut()) {
            ("key_package", _) => {
                let bundle = KeyPackage::builder().build(SUITE, provider, signer, credential.clone())?;
                answer["key_package"] = encode(bundle.key_package().clone().into())?;
            }
            ("join", former) => {
                former.map(|group| group.delete(provider.storage())).transpose()?;
                *group = Some(join(provider, &bytes("welcome")?)?);
            }
            ("process", Some(group)) => answer = process(provider, group, &bytes("message")?)?,
            ("encrypt", Some(group)) => {
                group.set_aad(bytes("authenticated_data")?);
                answer["message"] = encode(group.create_message(provider, signer, &bytes("data")?)?)?;
            }
            ("update", Some(group)) => {
                group.clear_pending_commit(provider.storage())?;
                let (commit, _, group_info) = group
                    .commit_builder()
                    .force_self_update(true)
                    .load_psks(provider.storage())?
                    .create_group_info(true)
                    .use_ratchet_tree_extension(true)
                    .build(provider.rand(), provider.crypto(), signer, |_| true)?
                    .stage_commit(provider)?
                    .into_messages();
                answer["commit"] = encode(commit)?;
                answer["group_info"] = encode(group_info.ok_or("no GroupInfo")?)?;
            }
            ("merge", Some(group)) => group.merge_pending_commit(provider)?,
            _ => return Err("unknown command, or no group".into()),
        }
        Ok(answer)
    }
}

fn join(provider: &OpenMlsRustCrypto, welcome: &[u8]) -> Result<MlsGroup> {
    let MlsMessageBodyIn::Welcome(welcome) = MlsMessageIn::tls_deserialize_exact(welcome)?.extract()
    else {
        return Err("not a Welcome".into());
    };
    let config = MlsGroupJoinConfig::builder()
        .wire_format_policy(PURE_PLAINTEXT_WIRE_FORMAT_POLICY)
        .use_ratchet_tree_extension(true)
        .build();
    Ok(StagedWelcome::new_from_welcome(provider, &config, welcome, None)?.into_group(provider)?)
}

fn process(provider: &OpenMlsRustCrypto, group: &mut MlsGroup, message: &[u8]) -> Result<Value> {
    let message = MlsMessageIn::tls_deserialize_exact(message)?.try_into_protocol_message()?;
    let processed = group.process_message(provider, message)?;
    let (sender, tag) = (processed.credential().serialized_content(), processed.aad());
    let mut answer =
        json!({"ok": true, "sender": BASE64.encode(sender), "authenticated_data": BASE64.encode(tag)});
    match processed.into_content() {
        ProcessedMessageContent::ApplicationMessage(message) => {
            answer["data"] = BASE64.encode(&message.into_bytes()).into();
        }
        ProcessedMessageContent::StagedCommitMessage(commit) => {
            answer["removed"] = commit.self_removed().into();
            group.merge_staged_commit(provider, *commit)?;
        }
        _ => return Err("neither a message nor a commit".into()),
    }
    Ok(answer)
}

fn encode(message: MlsMessageOut) -> Result<Value> {
    Ok(BASE64.encode(&message.tls_serialize_detached()?).into())
}
