//! Topic names on the command line: positional, or given with `--topic` as in Kafka's tools.

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub struct TopicArg {
    /// The topic's name.
    #[arg(value_name = "TOPIC")]
    name: Option<String>,
    /// Alternative to the TOPIC argument.
    #[arg(long)]
    topic: Option<String>,
}

impl TopicArg {
    pub fn as_str(&self) -> &str {
        self.name
            .as_deref()
            .or(self.topic.as_deref())
            .expect("clap requires one of the two")
    }
}

#[derive(clap::Args)]
#[group(required = true)]
pub struct TopicArgs {
    /// One or more topic names.
    #[arg(value_name = "TOPIC")]
    names: Vec<String>,
    /// Alternative to the TOPIC argument; may be repeated.
    #[arg(long)]
    topic: Vec<String>,
}

impl TopicArgs {
    pub fn into_names(self) -> Vec<String> {
        [self.names, self.topic].concat()
    }
}
