//! Calls the methods of `Device` by name.

use std::sync::{Arc, OnceLock};

use e2ee::{Device, Error};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::host::JavaScript;
use crate::imports::{matches, to_json};

static DEVICE: OnceLock<Device> = OnceLock::new();

pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, Error> {
    // The parser's message could quote a secret.
    serde_json::from_str(json).map_err(|_| Error::new("bad_request", "an argument is malformed"))
}

struct Arguments<'a>(std::vec::IntoIter<&'a RawValue>);

impl<'a> Arguments<'a> {
    fn next<T: Deserialize<'a>>(&mut self) -> Result<T, Error> {
        parse(self.0.next().map_or("null", RawValue::get))
    }

    fn text(&mut self) -> Result<String, Error> {
        self.next()
    }

    fn optional(&mut self) -> Result<Option<String>, Error> {
        self.next()
    }

    fn list<T: Deserialize<'a>>(&mut self) -> Result<Vec<T>, Error> {
        self.next()
    }
}

/// The first operation of an instance has the device's options as its argument.
pub(crate) async fn run(input: String) -> Result<String, Error> {
    let mut args = Arguments(parse::<Vec<_>>(&input)?.into_iter());
    let name = args.text()?;
    let Some(device) = DEVICE.get() else {
        let options = args.next()?;
        DEVICE.get_or_init(|| Device::new(Arc::new(JavaScript), options));
        return Ok(to_json(&()));
    };
    Ok(match name.as_str() {
        "on_connected" => to_json(&device.on_connected()),
        "run" => to_json(&device.run(&args.next()?).await?),
        "account" => to_json(&device.account().await?),
        "approve" => to_json(&device.approve(&args.text()?).await?),
        "reset_identity" => to_json(&device.reset_identity().await?),
        "reinstate_identity" => to_json(&device.reinstate_identity().await?),
        "verify" => to_json(&device.verify(&args.text()?, &args.text()?).await?),
        "confirm" => to_json(&device.confirm(&args.text()?, args.optional()?.as_deref()).await?),
        "on_device_deleted" => to_json(&device.on_device_deleted(&args.text()?).await?),
        "sync_backup" => to_json(&device.sync_backup().await?),
        "back_up" => to_json(&device.back_up(args.optional()?.as_deref()).await?),
        "restore" => to_json(&device.restore(&args.text()?).await?),
        "search" => to_json(&device.search(&matches, args.next()?).await?),
        name => run_in_conversation(device, name, &args.text()?, args).await?,
    })
}

async fn run_in_conversation(
    device: &Device,
    name: &str,
    id: &str,
    mut args: Arguments<'_>,
) -> Result<String, Error> {
    Ok(match name {
        "prepare" => to_json(&device.prepare(id).await?),
        "on_removed" => to_json(&device.on_removed(id, &args.list()?).await?),
        "bind_direct" => to_json(&device.bind_direct(id, &args.text()?).await?),
        "seal" => to_json(&device.seal(id, &args.list()?, args.next()?).await?),
        "rejected" => to_json(&device.rejected(id, &args.list()?, &args.text()?).await?),
        "receive" => to_json(&device.receive(id, &args.list()?).await?),
        "open" => to_json(&device.open(id, args.next()?, &args.list()?).await?),
        "catch_up" => to_json(&device.catch_up(id).await?),
        "participants" => to_json(&device.participants(id).await?),
        "unreadable" => to_json(&device.unreadable(id).await?),
        "may_acknowledge" => to_json(&device.may_acknowledge(id, args.next()?).await?),
        "reset" => to_json(&device.reset(id).await?),
        "franking" => to_json(&device.franking(id, args.next()?).await?),
        _ => return Err(Error::new("unsupported", "unknown operation")),
    })
}
