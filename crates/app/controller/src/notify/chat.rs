//! Gives each chat system the document that it accepts. The URL of a webhook tells the system.

use muster_http_api::Uri;
use serde_json::{Value, json};

use super::notification::Notification;

/// Discord takes 2,000 characters, and the others more. This leaves room for the fence, the last line and escapes.
const TEXT_MAX: usize = 1900;
const MATTERMOST_ID_LENGTH: usize = 26;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum System {
    Slack,
    Mattermost,
    Teams,
    Discord,
    GoogleChat,
}

/// Other webhooks get the notification as it is. In no format does the text become markup or a mention.
pub(super) fn document(url: &Uri, notification: &Notification<'_>) -> serde_json::Result<Value> {
    let mut whole = serde_json::to_value(notification)?;
    let Some(system) = System::of(url) else { return Ok(whole) };
    let text = shortened(&notification.text);
    let block = format!("```\n{}\n```", text.replace("```", "'''"));
    Ok(match system {
        System::Slack => json!({ "text": block.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;") }),
        System::Mattermost => json!({ "text": block }),
        System::Discord => json!({ "content": block, "allowed_mentions": { "parse": [] } }),
        System::GoogleChat => json!({ "text": block.replace("<users/", "< users/") }),
        // Other workflows have the same hosts, and read the notification's own keys.
        System::Teams => {
            whole["type"] = "message".into();
            whole["attachments"] = json!([card(&text)]);
            whole
        }
    })
}

impl System {
    fn of(url: &Uri) -> Option<Self> {
        let (host, path) = (format!(".{}", url.host()?.to_ascii_lowercase()), url.path().trim_end_matches('/'));
        let is_in = |domains: &[&str]| domains.iter().any(|domain| host.ends_with(&format!(".{domain}")));
        let is_id = |id: &str| id.len() == MATTERMOST_ID_LENGTH && id.bytes().all(|it| it.is_ascii_alphanumeric());
        if is_in(&["discord.com", "discordapp.com"]) {
            Some(if path.ends_with("/slack") { Self::Slack } else { Self::Discord })
        } else if is_in(&["slack.com", "slack-gov.com"]) && path.starts_with("/services/") {
            Some(Self::Slack)
        } else if is_in(&["chat.googleapis.com"]) {
            Some(Self::GoogleChat)
        } else if is_in(&["logic.azure.com", "powerplatform.com"]) {
            Some(Self::Teams)
        } else {
            path.rsplit_once("/hooks/").filter(|(_, id)| is_id(id)).map(|_| Self::Mattermost)
        }
    }
}

/// Keeps the first lines, which name the causes.
fn shortened(text: &str) -> String {
    let mut length = 0;
    let fits = |line: &&str| {
        length += line.encode_utf16().count() + 1;
        length <= TEXT_MAX
    };
    let shown: Vec<&str> = text.lines().take_while(fits).collect();
    match text.lines().count() - shown.len() {
        0 => text.to_owned(),
        more => format!("{}\nand {more} more lines; see `muster status`", shown.join("\n")),
    }
}

/// Unlike a block of text, a run of text has no Markdown.
fn card(text: &str) -> Value {
    let line = |line| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
    let body: Vec<Value> = text.lines().map(line).collect();
    json!({
        "contentType": "application/vnd.microsoft.card.adaptive",
        "content": { "type": "AdaptiveCard", "version": "1.2", "body": body },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(url: &str, text: &str) -> Value {
        let cluster = "lab".parse().unwrap();
        document(&url.parse().unwrap(), &Notification::of_text(&cluster, text.to_owned())).unwrap()
    }

    #[test]
    fn each_system_gets_its_format_and_text_stays_text() {
        let text = "a ``` <!channel> & <users/all>";
        let slack = json!({ "text": "```\na ''' &lt;!channel&gt; &amp; &lt;users/all&gt;\n```" });
        let block = "```\na ''' <!channel> & <users/all>\n```";
        for (url, expected) in [
            ("https://hooks.slack.com/services/T1/B1/x", slack.clone()),
            ("https://discord.com/api/webhooks/1/x/slack", slack),
            ("https://chat.example.org/team/hooks/abcdefghijklmnopqrstuvwxy1", json!({ "text": block })),
            ("https://Discord.com/api/webhooks/1/x", json!({ "content": block, "allowed_mentions": { "parse": [] } })),
            (
                "https://chat.googleapis.com/v1/spaces/A/messages?key=k",
                json!({ "text": "```\na ''' <!channel> & < users/all>\n```" }),
            ),
        ] {
            assert_eq!(sent(url, text), expected, "{url}");
        }

        let teams = sent("https://a.environment.api.powerplatform.com:443/powerautomate/automations", text);
        assert_eq!(teams["attachments"][0]["content"]["body"][0]["inlines"][0]["text"], text);
        assert_eq!((&teams["type"], &teams["cluster"]), (&json!("message"), &json!("lab")));

        let whole = json!({ "version": 1, "cluster": "lab", "text": text, "events": [], "omitted": 0 });
        for url in ["https://notdiscord.com/api", "https://example.org/hooks/lab", "https://hooks.slack.com/triggers/1"]
        {
            assert_eq!(sent(url, text), whole, "{url}");
        }
    }

    #[test]
    fn a_long_message_fits_into_discord_and_keeps_its_first_lines() {
        let lines: Vec<String> = (0..21).map(|number| format!("{number} {}", "🔥".repeat(200))).collect();
        let document = sent("https://discord.com/api/webhooks/1/x", &lines.join("\n"));
        let content = document["content"].as_str().unwrap();
        assert!(content.encode_utf16().count() <= 2000, "{content}");
        assert!(content.contains(&lines[..4].join("\n")) && content.contains("and 17 more lines"), "{content}");
    }
}
