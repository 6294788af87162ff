//! Converts Slack's mrkdwn (<https://docs.slack.dev/messaging/formatting-message-text>) to Markdown,
//! in linear time. Anything that is not clearly markup is kept as it is.

use super::markdown::{EVERYONE, FENCE, fenced, is_url, join, link, quoted};

pub(super) fn convert(text: &str) -> String {
    let (mut blocks, mut rest) = (Vec::new(), text);
    while let Some((before, after)) = rest.split_once(FENCE)
        && let Some((code, after)) = after.split_once(FENCE)
    {
        blocks.extend([prose(before), fenced(&unescape(code))]);
        rest = after.trim_start_matches(' ');
    }
    blocks.push(prose(rest));
    join(blocks, "\n")
}

/// Decodes the three entities that Slack defines.
pub(super) fn unescape(text: &str) -> String {
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

fn prose(text: &str) -> String {
    // `>>>` quotes all the following lines.
    let mut is_quoting = false;
    let lines = text.trim_start_matches(['\r', '\n']).trim_end().lines().map(|line| {
        let after = |markers: [&str; 2]| markers.into_iter().find_map(|it| line.strip_prefix(it));
        let long = after([">>>", "&gt;&gt;&gt;"]);
        is_quoting |= long.is_some();
        // A field such as `>90%` is a comparison.
        let short = after([">", "&gt;"])
            .filter(|rest| !rest.starts_with(|c: char| c == '=' || c.is_ascii_digit()));
        match long.or(short).or(is_quoting.then_some(line)) {
            Some(quote) => quoted(&inline(quote.trim_start())),
            None => inline(line),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Converts one line. Bold and strikethrough need their markers doubled; italics and code are the
/// same in both formats.
fn inline(line: &str) -> String {
    let (mut out, mut rest) = (String::new(), line);
    // The offsets in `out` of an unmatched `*` and `~`.
    let mut open: [Option<usize>; 2] = [None, None];
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        if c == '`'
            && let Some((code, after)) = rest.split_once('`')
        {
            out.extend(["`", code, "`"]);
            rest = after;
            continue;
        }
        if c == '<'
            && let Some((text, after)) = reference(rest)
        {
            out.push_str(&text);
            rest = after;
            continue;
        }
        let (before, after) =
            (out.chars().next_back().unwrap_or(' '), rest.chars().next().unwrap_or(' '));
        if matches!(c, '*' | '~') && before != c && after != c {
            let own = usize::from(c == '~');
            // Emphasis does not start in a path or a pattern, such as `/*`, `*.log` or `~/bin`.
            let opens = !(before.is_ascii_alphanumeric()
                || "/\\=.".contains(before)
                || after.is_whitespace()
                || "/.".contains(after));
            let closes = !before.is_whitespace() && !after.is_ascii_alphanumeric();
            if let Some(start) = open[own].take_if(|_| closes) {
                open[1 - own] = open[1 - own].filter(|other| *other < start);
                out.insert(start, c);
                out.push(c);
            } else if opens && !before.is_lowercase() && !before.is_uppercase() {
                open[own] = Some(out.len());
            }
        }
        out.push(c);
    }
    unescape(&out)
}

/// Converts the link, mention or date that follows a `<`, and returns it with the remaining text.
fn reference(text: &str) -> Option<(String, &str)> {
    let (inner, rest) = text.split_at(text.find(['<', '>'])?);
    let rest = rest.strip_prefix('>')?;
    let (target, label) = inner.split_once('|').unwrap_or((inner, ""));
    let converted = match target.split_at_checked(1)? {
        ("!", "here" | "channel" | "everyone") => EVERYONE.to_owned(),
        ("!", _) if !label.is_empty() => label.to_owned(),
        ("!", command) => format!("@{}", command.strip_prefix("subteam^")?),
        ("@" | "#", _) if label.is_empty() => target.to_owned(),
        (sigil @ ("@" | "#"), _) => format!("{sigil}{}", label.trim_start_matches(sigil)),
        // `inline` decodes entities, which must happen only once.
        _ if is_url(target) => link(&inline(&label.replace('&', "&amp;")), target),
        _ => return None,
    };
    Some((converted, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_converted() {
        for (mrkdwn, markdown) in [
            ("*Alert:* _disk_ ~full~, *a ~b~*", "**Alert:** _disk_ ~~full~~, **a ~~b~~**"),
            (":fire:*hot* 状態は*異常*です", ":fire:**hot** 状態は**異常**です"),
            ("1 < 2 &amp;lt; <https://b.example> <b>", "1 < 2 &lt; https://b.example <b>"),
            ("*<https://a.example/*x*?a&amp;b|c>*", "**[c](https://a.example/*x*?a&b)**"),
            ("<https://a.example/a (b|*c* &amp;lt;>", "[**c** &lt;](https://a.example/a%20%28b)"),
            ("<https://a.example|x](y>", "x](y (https://a.example)"),
            ("<!here|here> <@U1> <@U2|ann> <#C1|ops>", "@all @U1 @ann #ops"),
            ("<!subteam^S1|@sre> <!date^1^{date}|1 Jan>", "@sre 1 Jan"),
            ("log: ```a *b*\n&lt;c``` end", "log:\n```\na *b*\n<c\n```\nend"),
            ("&gt;*a*\r\nb\n>>> c\nd", "> **a**\nb\n> c\n> d"),
        ] {
            assert_eq!(convert(mrkdwn), markdown);
        }
    }

    #[test]
    fn text_that_only_resembles_markup_is_unchanged() {
        for text in [
            "2*3*4 and 2 * 3 * 4, а*б*в",
            "**Firing** `*a*`",
            "*/5 * * * * rm *.log /tmp/*",
            "~/a ~5 ms to ~7 ms",
            "https://a.example/*a*/~b~",
            "<nil> <é> <> <!DOCTYPE html> <javascript:x|y>",
            "*a\nb* ``` c",
            ">90%",
        ] {
            assert_eq!(convert(text), text);
        }
    }
}
