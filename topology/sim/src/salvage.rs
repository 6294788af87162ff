//! Checks that salvage neither overwrites newer changes nor publishes replaced text.

use std::collections::BTreeMap;

use wire::change::{Change, Event, StreamPosition};

/// Describes the first recovered change whose subject had already been changed more recently.
pub(crate) fn check(log: &[Change]) -> Option<String> {
    let mut latest: BTreeMap<String, StreamPosition> = BTreeMap::new();
    for change in log {
        let (subjects, recovered_from) = match &change.event {
            Event::Revised(revised) if !revised.message.is_deleted() => {
                (vec![format!("the text of seq {}", revised.message.seq)], revised.recovered_from)
            }
            Event::Reacted(it) => {
                let reactor = it.reactor().map_or("all users", |user| user.as_str());
                (vec![format!("{} by {reactor} on seq {}", it.emoji, it.seq)], it.recovered_from)
            }
            Event::Pinned(it) => (vec![format!("the pin of seq {}", it.seq)], it.recovered_from),
            Event::MembersChanged(it) => {
                let added = it.added.iter().map(|(user, _)| user);
                let users =
                    added.chain(&it.removed).chain(it.restated.iter().map(|(user, _)| user));
                (users.map(|user| format!("the membership of {user}")).collect(), it.recovered_from)
            }
            _ => continue,
        };
        let origin =
            recovered_from.unwrap_or(StreamPosition { epoch: change.epoch, ver: change.ver });
        for subject in subjects {
            if latest.insert(subject.clone(), origin).is_some_and(|newer| newer >= origin) {
                let (id, ver) = (change.conversation, change.ver);
                return Some(format!("{id} at ver {ver} overwrites a newer change to {subject}"));
            }
        }
    }
    None
}

/// Describes the first recovered message whose text had already been replaced in the lost region.
/// `log` must come from the shard log, because the projections keep only the final text.
pub(crate) fn check_republished(log: &[Change]) -> Option<String> {
    let mut recovered = BTreeMap::new();
    log.iter().find_map(|change| {
        if let Some(message) = change.event.message().filter(|message| message.recovered) {
            recovered.insert(message.seq, (change.epoch, &message.draft.body));
        }
        let Event::Revised(revised) = &change.event else { return None };
        let (id, seq) = (change.conversation, revised.message.seq);
        let (recovered_in, body) = *recovered.get(&seq)?;
        (revised.recovered_from?.epoch < recovered_in && *body != revised.message.draft.body)
            .then(|| format!("{id} recovered seq {seq} with text that had been replaced"))
    })
}
