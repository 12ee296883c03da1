//! The stable codes of diagnostics, each with a one-line explanation. `muster explain CODE` prints it with the page from
//! `codes/`: an example that causes the diagnostic, and how to fix it.

use crate::pages::PAGES;

macro_rules! codes {
    ($($name:ident = $code:literal: $text:literal;)*) => {
        $(#[doc = $text] pub const $name: &str = $code;)*

        /// Every code with its explanation, in ascending order.
        pub const CODES: &[(&str, &str)] = &[$(($code, $text)),*];
    };
}

codes! {
    YAML_SYNTAX = "M0101": "Invalid YAML syntax: the parser stopped at the place shown.";
    YAML_TAB = "M0102": "A tab is used for indentation. YAML allows only spaces there.";
    YAML_DUPLICATE_KEY = "M0103": "A mapping has the same key twice. YAML tools differ on which one wins, so Muster accepts neither.";
    YAML_UNKNOWN_ALIAS = "M0104": "An alias (`*name`) refers to an anchor (`&name`) that is not defined before it in the same document.";
    YAML_TOO_LARGE = "M0105": "The document is larger than the limit, as it stands or after its aliases are expanded.";
    YAML_KEY = "M0106": "A mapping key is not a scalar.";
    YAML_MERGE = "M0107": "The value of a merge key (`<<`) is neither a mapping nor a list of mappings.";
    YAML_DOCUMENTS = "M0108": "The file contains several YAML documents where one is expected.";
    YAML_EMPTY = "M0109": "The file contains no YAML document.";
    YAML_ENCODING = "M0110": "The file is not encoded in UTF-8.";
    YAML_TAG = "M0111": "Unknown YAML tag (`!name`).";
    YAML_RECURSION = "M0112": "An alias is used inside the value that it refers to, which would make the value contain itself.";
    YAML_UNQUOTED_TEMPLATE = "M0113": "A value begins with a template expression and is not quoted, so YAML reads the braces as a mapping.";

    READ_TYPE = "M0201": "A value has the wrong type, such as a list where a string is expected.";
    READ_MISSING = "M0202": "A required key is missing.";
    READ_UNKNOWN_KEY = "M0203": "Unknown key.";
    READ_NUMBER = "M0204": "Invalid number, or a number outside the allowed range.";
    READ_DURATION = "M0205": "Invalid duration. Durations are written 30s, 5m or 1h30m.";
    READ_SIZE = "M0206": "Invalid size in bytes. Sizes are written 512M or 1.5G.";
    READ_CHOICE = "M0207": "The value is not one of the allowed choices.";
    READ_EMPTY = "M0208": "A required value is empty.";
    READ_BOOL = "M0209": "A boolean is not written `true` or `false`.";

    NAME = "M0301": "Invalid name. Names consist of letters, digits and inner dashes, at most 63 characters.";
    GROUP_UNKNOWN = "M0302": "The file refers to a group that it does not define.";
    GROUP_CYCLE = "M0303": "Groups depend on each other in a cycle, so none of them can be created first.";
    GROUPS_NONE = "M0304": "The file defines no groups, so there is nothing to create.";
    COUNT_AND_HOSTS = "M0305": "A group has both `count` and `hosts`. `count` creates machines, `hosts` lists existing ones.";
    COUNT_RANGE = "M0306": "A count is neither a number nor a range such as 2..10, or its bounds are invalid.";
    PROVIDER_UNKNOWN = "M0307": "Unknown provider.";
    HEALTH = "M0308": "Invalid health check.";
    PORT = "M0309": "A port is not a number from 1 to 65535.";
    FILE_PATH = "M0310": "The path of a file on a node is not absolute.";
    FILE_MODE = "M0311": "A file mode is not three or four octal digits.";
    ON_FAILURE = "M0312": "A failure policy is not one of keep, retry, replace and rollback.";
    VARIANT_NONE = "M0313": "No variant of a group matches its filter.";
    HOST = "M0314": "Invalid or duplicate host, or invalid network.";
    GROUP_DUPLICATE_NEED = "M0315": "A group is listed twice in a list of dependencies.";
    UNSUPPORTED = "M0316": "The file uses a feature that this version does not support yet.";
    NODE_NAME_CLASH = "M0317": "Several nodes would get the same name.";
    ADDRESS_CIRCLE = "M0318": "A group needs addresses of nodes that are created only after it is ready, which is a deadlock.";
    IMAGE_UNKNOWN = "M0319": "The group's provider has no image of that name.";
    EVENT_KIND = "M0320": "An event handler is defined for an unknown type of event, or for a name that cannot be part of a file name.";
    PUBLISH = "M0321": "Invalid port mapping, or a port that is published twice.";
    MOUNT = "M0322": "The source folder of a mount does not exist, or its path on the nodes is invalid.";
    SECRET_VALUE = "M0331": "A secret is written in the file itself. The file must say where to read it from: `env:`, `file:` or `command:`.";
    SECRET_UNKNOWN = "M0332": "The file sets a secret that the recipe does not define.";
    SECRET_UNREADABLE = "M0333": "A secret cannot be read from the source that the file names.";
    PROFILE_UNKNOWN = "M0334": "The selected profile is not defined in the file.";
    FILE_INCLUDED = "M0335": "An included file cannot be read, includes itself, or is not a valid part of a cluster file.";
    RECIPE_CONFLICT = "M0360": "Two recipes of one group use the same file, unit, port or variable.";
    SERVICE = "M0380": "The definition of a service is invalid, or contradicts another one.";
    SCHEDULE = "M0385": "The definition of a schedule is invalid.";
    VOLUME = "M0390": "The definition of a volume is invalid, or its nodes cannot use volumes.";

    TEMPLATE_SYNTAX = "M0401": "Invalid Jinja2 syntax in a template.";
    TEMPLATE_UNDEFINED = "M0402": "A template uses an undefined variable.";
    TEMPLATE_FAILED = "M0403": "A template could not be rendered.";
    TEMPLATE_FUNCTION = "M0404": "A template calls an unknown function, filter or test.";
    TEMPLATE_ENDLESS = "M0405": "A template exceeded the limit on execution steps, on nesting, or on output size.";
    TEMPLATE_REFUSED = "M0406": "A template rejected its input by calling `fail`; the message is the template's own.";
    TEMPLATE_OWNER = "M0407": "It is ambiguous whether a template in a cloud-config is for Muster or for another program.";

    RECIPE_UNKNOWN = "M0501": "The recipe is neither in the folder `recipes` beside the file nor built in.";
    RECIPE_ROLE = "M0502": "The recipe does not have the requested role, or has several roles and none is selected.";
    RECIPE_VAR_UNKNOWN = "M0503": "The group sets a variable, or a key of one, that its recipe does not define.";
    RECIPE_VAR_TYPE = "M0504": "A variable has a different type from the one that its recipe declares.";
    RECIPE_VAR_MISSING = "M0505": "A variable that the recipe requires, or a key of one, is not set.";
    RECIPE_BAD = "M0506": "The recipe itself is invalid.";
    FILE_MISSING = "M0507": "A file that the cluster file refers to cannot be read.";
    CLOUD_INIT = "M0508": "A cloud-config is not a mapping, or does not begin with `#cloud-config`.";
    FILE_TOO_LARGE = "M0509": "A file that the cluster file refers to is larger than the limit.";
    MERGE_TYPE = "M0510": "Two cloud-configs cannot be merged: they have values of different types under the same key.";
    RECIPE_LOADING = "M0511": "The recipe's folder cannot be read.";
    RECIPE_VAR_LIMIT = "M0512": "The value of a variable is outside the limits that its recipe sets.";
    RECIPE_ROLE_MISSING = "M0513": "A role requires another role of its recipe, and no group in the file has that role.";

    CLOUD_KEY_NOT_DONE = "M0601": "The key is valid for cloud-init but not supported by Muster, so it has no effect.";
    CLOUD_NO_EFFECT = "M0602": "Part of a cloud-config has no effect where it is placed.";
    CLOUD_CONTENT = "M0603": "The content of a file cannot be decoded with the given encoding.";
    CLOUD_VALUE = "M0604": "A cloud-config value contains a character that is not allowed there, such as a colon in a user name.";
    SECRET_EXPOSED = "M0605": "A secret is in a place where all accounts of the node could read it, such as a command or a unit.";
    VALUE_NOT_MEANT = "M0606": "A value cannot be meant as it is written, such as a path in place of a key.";

    OCCOPUS_TYPE = "M0701": "A section of an Occopus node definition has a type that Occopus does not support.";
    OCCOPUS_NODE_TYPE = "M0702": "A node of an Occopus infrastructure has a type without a node definition.";
    OCCOPUS_EDGE = "M0703": "A dependency of an Occopus infrastructure does not name two of its nodes.";
    OCCOPUS_IMPORT = "M0704": "A file imported by an Occopus file cannot be read, or its URL is not of the form `file://path`.";
    OCCOPUS_IGNORED = "M0705": "Occopus silently ignores this or fails on it; the message says how Muster treats it.";
    OCCOPUS_MODE = "M0706": "A file mode is not quoted, so YAML reads it as a decimal number.";
    OCCOPUS_REREAD = "M0707": "As in Occopus, the rendered template is parsed as YAML again, which changes the value.";
    OCCOPUS_NODE_DEF = "M0708": "A top-level key in a file of node definitions is not of the form `node_def:NAME`.";
    OCCOPUS_CONTEXT = "M0709": "A node's document begins like a cloud-config, but is not a valid one after its templates are rendered.";
    OCCOPUS_COMMAND = "M0710": "A template runs a command on the operator's machine with `cmd`. `muster up` and `occopus-build` run it once for each cluster.";
    IMPORT_TEMPLATE = "M0720": "A template of an Occopus file has no equivalent in a cluster file.";
    IMPORT_WRITTEN_OUT = "M0721": "During import, a template of an Occopus file was replaced by its current value.";
    IMPORT_DIFFERS = "M0722": "The cluster file made from Occopus files does not produce the same nodes, documents or checks.";
    IMPORT_FOLDED = "M0723": "During import, the line breaks of a variable were folded, as Occopus folds them.";

    LOCAL_TYPE = "M0901": "The settings under `local` are not a mapping.";
    LOCAL_KEY = "M0902": "Unknown setting under `local`.";
    LOCAL_SUBNET = "M0903": "The subnet under `local` is not a private IPv4 network with a prefix length of 8 to 29.";
    LOCAL_INIT = "M0904": "`init` under `local` is neither `systemd` nor `agent`.";
    LOCAL_MIRROR = "M0905": "`mirror` under `local` is not the URL of a Debian archive.";
    LOCAL_UPLINK = "M0906": "`uplink` under `local` is neither `true` nor `false`.";
}

/// Returns the explanation of a code.
pub fn explanation(code: &str) -> Option<&'static str> {
    CODES.iter().find(|(known, _)| *known == code).map(|(_, text)| *text)
}

/// Returns the page of a code in Markdown, without its title: an example that causes it, and how to fix it.
pub fn page(code: &str) -> Option<&'static str> {
    PAGES.iter().find(|(known, _)| *known == code).map(|(_, page)| *page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_ascending() {
        assert!(CODES.is_sorted_by(|a, b| a.0 < b.0));
        assert!(CODES.iter().all(|(_, text)| text.ends_with('.')));
        assert_eq!(explanation("M0103"), Some(CODES[2].1));
        assert_eq!(explanation("M9999"), None);
    }

    #[test]
    fn each_page_has_an_example_and_says_what_to_do() {
        assert_eq!(
            PAGES.iter().map(|(code, _)| code).collect::<Vec<_>>(),
            CODES.iter().map(|(code, _)| code).collect::<Vec<_>>()
        );
        for (code, page) in PAGES {
            let (example, remedy) = page.split_once("\n## What to do\n\n").unwrap_or_default();
            assert!(example.contains("## Example\n") && example.ends_with("```\n"), "{code} has no example");
            assert!(remedy.trim_end().ends_with(['.', ':']), "{code} does not say what to do");
        }
        assert_eq!(page("M9999"), None);
    }
}
