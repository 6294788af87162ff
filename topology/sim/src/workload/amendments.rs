//! A workload that edits, deletes and reacts to messages. It provokes races on the same message:
//! each deletion is concurrent with an edit, and all changes target the newest messages.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::sleep;
use wire::ClientMsgId;
use wire::client::http::EditMessage;

use super::operations::random_interval;
use super::population::SimUser;
use super::{Phase, SimConversation, Workload, marker};

/// Number of most recent messages from which the target is chosen.
const NEWEST: u16 = 6;
const REACTIONS: [&str; 2] = ["👍", "👎"];

/// Changes random messages. The verdict checks only the changes in the log, so a rejection is not
/// an error.
pub async fn amend(
    workload: Workload,
    sim_user: SimUser,
    conversations: Vec<SimConversation>,
    per_s: f64,
    seed: u64,
) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let http = workload.http(&sim_user.tenant, &sim_user.user, rng.random());
    let joined: Vec<SimConversation> = conversations
        .into_iter()
        .filter(|conversation| conversation.members.contains(&sim_user.user))
        .collect();
    let marker = marker(&workload.world, &sim_user.tenant);
    let mut id_count = 0;
    workload.wait_for(Phase::Load).await;
    while *workload.phase.borrow() == Phase::Load {
        sleep(random_interval(per_s, &mut rng)).await;
        let Some(id) = joined.choose(&mut rng).map(|conversation| conversation.id) else { return };
        let Ok(page) = http.history(id, None, None, NEWEST).await else { continue };
        let Some(message) = page.messages.choose(&mut rng) else { continue };
        let mut next_id = |prefix: &str| {
            id_count += 1;
            format!("{prefix}-{id_count}")
        };
        let (seq, is_own) = (message.seq, message.sender == sim_user.user.as_str());
        let result = if is_own && rng.random_bool(0.7) {
            let body = format!("{marker} {} thinks again", sim_user.user);
            let (client_msg_id, mentions) = (next_id("edit"), None);
            let edit = EditMessage {
                client_msg_id,
                body: Some(body),
                mentions,
                meta: None,
                ciphertext: None,
                require_current_epoch: false,
            };
            let deletion =
                ClientMsgId::new(next_id("deletion")).expect("the ID is short and ASCII");
            if rng.random_bool(0.5) {
                http.edit(id, seq, &edit).await
            } else {
                let both = tokio::join!(http.edit(id, seq, &edit), http.delete(id, seq, &deletion));
                both.1
            }
        } else {
            let emoji = REACTIONS.choose(&mut rng).expect("REACTIONS is not empty");
            http.react(id, seq, emoji, rng.random_bool(0.8)).await
        };
        match result {
            Ok(_) => workload.ledger.count(|counts| counts.amended += 1),
            Err(error) => tracing::debug!(%error, "failed to change a message"),
        }
    }
}
