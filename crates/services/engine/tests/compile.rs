//! Tests the compilation of cluster files to node configurations, and the messages for invalid files.

mod compile {
    mod any;
    mod bad;
    mod common;
    mod conditions;
    mod converted;
    mod copies;
    mod good;
    mod guide;
    mod inventory;
    mod kept_defaults;
    mod layers;
    mod limits;
    mod node_settings;
    mod objections;
    mod ports;
    mod private_files;
    mod recipes;
    mod recovery;
    mod refusals;
    mod relations;
    mod released;
    mod speed;
    mod survey;
    mod templates;
    mod variables;
}
