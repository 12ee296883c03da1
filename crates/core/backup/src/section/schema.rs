//! The JSON Schema of the section `backup`.

use serde_json::{Value, json};

pub(super) fn backup() -> Value {
    let to =
        "A folder of each node, sftp://USER@HOST/FOLDER, s3://BUCKET, s3+https://HOST/BUCKET, or node://NODE/FOLDER";
    json!({
        "type": ["object", "null"],
        "description": "Backs up all lasting data and volumes with restic",
        "examples": [{"to": "sftp://nas/lab", "password": "vault"}],
        "additionalProperties": false,
        "required": ["to", "password"],
        "properties": {
            "to": text(to, "sftp://nas/lab"),
            "password": text("The name of the secret that opens all repositories; keep a copy outside the cluster", "vault"),
            "at": {
                "type": ["array", "string"],
                "items": {"type": "string"},
                "description": "The times of day, in the time zone of each node",
                "default": "02:30",
                "examples": [["02:30", "12:30"]],
            },
            "keep": keep(),
            "program": text("The path of restic 0.14 or later on the nodes; default: the distribution's package", "/usr/local/bin/restic"),
            "key": text("For SFTP: the name of the secret with the private key; default: a key that follows from the password", "nas_key"),
            "host_key": text("For SFTP: the server's public key; default: the one that it has at the first contact", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDEy"),
            "access_key": text("For S3: the name of the secret with the access key", "s3_id"),
            "secret_key": text("For S3: the name of the secret with the secret key", "s3_key"),
            "region": text("For S3: the region of the bucket", "eu-central-1"),
        },
    })
}

fn keep() -> Value {
    let count =
        |description: &str| json!({"type": "integer", "minimum": 0, "description": description, "examples": [3]});
    json!({
        "type": "object",
        "description": "Which backups are kept; default: 14 daily and 6 monthly ones",
        "examples": [{"daily": 14, "monthly": 6}],
        "additionalProperties": false,
        "properties": {
            "last": count("The number of latest backups"),
            "daily": count("The number of days whose last backup is kept"),
            "weekly": count("The same for weeks"),
            "monthly": count("The same for months"),
            "yearly": count("The same for years"),
        },
    })
}

fn text(description: &str, example: &str) -> Value {
    json!({"type": "string", "description": description, "examples": [example]})
}
