//! Arguments of `coordinator` and `worker`. Names, defaults and environment variables match those of Varpulis.

use super::limits::LimitArgs;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

const COORDINATOR_EXAMPLES: &str = "\
Examples:
  rarog coordinator                                  a durable single-node cluster on port 9100
  rarog coordinator --port 9101 --raft --raft-node-id 1 \\
      --raft-peers http://10.0.0.1:9101,http://10.0.0.2:9101,http://10.0.0.3:9101
                                                     one of three nodes; start the others with node ids 2 and 3
  rarog coordinator --api-key secret                 clients must send x-api-key: secret

Every option can also be set with the environment variable RAROG_<OPTION> or VARPULIS_<OPTION>.";

fn zone(name: &str) -> Result<String, String> {
    rarog_api::limits::check_name("the zone", name).map(|()| name.into())
}

/// TLS certificates and keys of a server, all in PEM format.
#[derive(Clone, Debug, Default, Args)]
pub struct TlsArgs {
    /// Serve TLS only, with this certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// CA certificates to trust for outgoing HTTPS requests [default: the system trust store]
    #[arg(long, value_name = "FILE")]
    pub tls_ca_cert: Option<PathBuf>,
    /// Require client certificates signed by one of these CAs (mutual TLS)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_client_ca_cert: Option<PathBuf>,
}

/// Keys that can change while a server runs.
#[derive(Clone, Debug, Args)]
pub struct KeyFileArgs {
    /// File with keys that replace --api-key, one per line, which is read again when it changes; the first is sent to other servers
    #[arg(long, value_name = "FILE")]
    pub api_key_file: Option<PathBuf>,
    /// How long the previous key stays valid after a file has replaced it with a new one
    #[arg(long, value_name = "D", default_value = "10m", value_parser = super::durations::duration)]
    pub api_key_grace: Duration,
}

/// Arguments of `coordinator`.
#[derive(Clone, Debug, Args)]
#[command(after_help = COORDINATOR_EXAMPLES)]
pub struct CoordinatorArgs {
    /// Port of the REST API; 0 picks a free port
    #[arg(short, long, value_name = "PORT", default_value_t = 9100)]
    pub port: u16,
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    pub bind: String,
    /// Form a Raft cluster with --raft-peers
    #[arg(long)]
    pub raft: bool,
    /// Position of this coordinator in --raft-peers, starting at 1
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub raft_node_id: u64,
    /// Zone of this coordinator; `rarog status` warns if the loss of one zone would cost the quorum
    #[arg(long, value_name = "NAME", value_parser = zone)]
    pub zone: Option<String>,
    /// URLs of all coordinators, including this one, ordered by node id or as ID=URL
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub raft_peers: Vec<String>,
    /// State directory [default: ./rarog-data/coordinator-<node id>]
    #[arg(long, value_name = "DIR")]
    pub raft_data_dir: Option<PathBuf>,
    /// API key with full access; clients send it in the x-api-key header
    #[arg(long, value_name = "KEY", hide_env_values = true)]
    pub api_key: Option<String>,
    #[command(flatten)]
    pub key_file: KeyFileArgs,
    /// File of API keys with roles, which is read again when it changes: {"keys": [{"key": "…", "role": "viewer|operator|admin", "name": "…"}]}
    #[arg(long, value_name = "FILE")]
    pub api_keys: Option<PathBuf>,
    /// Heartbeat interval in seconds, for workers that are monitored by heartbeats
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub heartbeat_interval: u64,
    /// Seconds without a heartbeat after which such a worker is considered lost
    #[arg(long, value_name = "S", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub heartbeat_timeout: u64,
    /// Interval between pings on the WebSocket connections of workers
    #[arg(long, value_name = "D", default_value = "250ms", value_parser = super::durations::duration)]
    pub ping_interval: Duration,
    /// Time without a response after which a worker is considered lost
    #[arg(long, value_name = "D", default_value = "1s", value_parser = super::durations::duration)]
    pub ping_deadline: Duration,
    /// Minimum Raft election timeout; the maximum is twice as long
    #[arg(long, value_name = "D", default_value = "150ms", value_parser = super::durations::duration)]
    pub election_timeout: Duration,
    /// Maximum write requests per second and client address; 0 means unlimited
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub rate_limit: u32,
    /// Allowed CORS origins, or *; by default none
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    pub cors_origins: Vec<String>,
    /// Allow read-only access without a key even if keys are configured
    #[arg(long)]
    pub allow_anonymous: bool,
    /// Log format
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
    #[command(flatten)]
    pub tls: TlsArgs,
    #[command(flatten)]
    pub kubernetes: KubernetesArgs,
    #[command(flatten)]
    pub scaling: super::scaling::ScalingArgs,
    #[command(flatten)]
    pub unsupported: CoordinatorUnsupported,
}

#[derive(Clone, Debug, Args)]
pub struct KubernetesArgs {
    /// In Kubernetes: form a Raft cluster with the other pods of this StatefulSet, watch worker pods, and deploy PipelineGroup resources
    #[arg(long)]
    pub ha: bool,
    /// Name of this pod [default: $POD_NAME, or the host name]
    #[arg(long, value_name = "POD")]
    pub coordinator_id: Option<String>,
    /// Namespace of the pods [default: $POD_NAMESPACE, or that of the service account]
    #[arg(long, value_name = "NAME")]
    pub pod_namespace: Option<String>,
    /// Labels of the workers' pods and StatefulSets [default: app.kubernetes.io/component=worker]
    #[arg(long, value_name = "SELECTOR")]
    pub worker_label_selector: Option<String>,
    /// Mark the PipelineGroup resources of this StatefulSet as no longer managed, and exit; the chart runs this when it is uninstalled
    #[arg(long)]
    pub release_resources: bool,
}

/// Varpulis options that rarog does not support. They are parsed so that the error can name them.
#[derive(Clone, Debug, Default, Args)]
pub struct CoordinatorUnsupported {
    #[arg(long, hide = true)]
    llm_endpoint: Option<String>,
    #[arg(long, hide = true)]
    llm_model: Option<String>,
    #[arg(long, hide = true)]
    llm_api_key: Option<String>,
    #[arg(long, hide = true)]
    llm_provider: Option<String>,
    #[arg(long, hide = true)]
    nats: Option<String>,
}

impl CoordinatorUnsupported {
    /// Returns the first unsupported option that was given.
    pub fn given(&self) -> Option<&'static str> {
        let given = [
            (self.nats.is_some(), "--nats"),
            (self.llm_endpoint.is_some(), "--llm-endpoint"),
            (self.llm_model.is_some(), "--llm-model"),
            (self.llm_api_key.is_some(), "--llm-api-key"),
            (self.llm_provider.is_some(), "--llm-provider"),
        ];
        given.iter().find_map(|(given, name)| given.then_some(*name))
    }
}

const SERVER_EXAMPLES: &str = "\
Examples:
  rarog worker --coordinator http://10.0.0.1:9100 --advertise-address http://10.0.0.7:9000
  rarog worker --coordinator http://10.0.0.1:9101,http://10.0.0.2:9101 --worker-id worker-1 --port 9001
  rarog worker                                       a standalone worker, controlled through its own REST API
  rarog worker --allow-files /srv/plant --allow-hosts broker.example:1883 --allow-listen none
                                                     restrict programs to that directory and that broker

Every option can also be set with the environment variable RAROG_<OPTION> or VARPULIS_<OPTION>.";

/// Arguments of `worker`.
#[derive(Clone, Debug, Args)]
#[command(after_help = SERVER_EXAMPLES)]
pub struct WorkerArgs {
    /// Port of the REST API; 0 picks a free port
    #[arg(short, long, value_name = "PORT", default_value_t = 9000)]
    pub port: u16,
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    pub bind: String,
    /// API key that this worker's REST API requires, and that the worker sends to coordinators
    #[arg(long, value_name = "KEY", hide_env_values = true)]
    pub api_key: Option<String>,
    #[command(flatten)]
    pub key_file: KeyFileArgs,
    /// Coordinators to join; the first is preferred, the others are fallbacks
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub coordinator: Vec<String>,
    /// Name of this worker [default: the host name and the port]
    #[arg(long, value_name = "NAME")]
    pub worker_id: Option<String>,
    /// Zone of this worker, such as its rack or data center; the copies of a checkpoint go to different zones
    #[arg(long, value_name = "NAME", value_parser = zone)]
    pub zone: Option<String>,
    /// URL at which coordinators reach this worker [default: http://<bind>:<port>, or https with --tls-cert]
    #[arg(long, value_name = "URL")]
    pub advertise_address: Option<String>,
    /// State directory [default: ./rarog-data/worker-<worker id>]
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Checkpoint store, the same for all workers: `workers` (their local disks), or a URL such as
    /// file:///srv/checkpoints or s3://bucket/folder; additional stores are read-only [default: workers]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub checkpoint_store: Vec<String>,
    /// Minimum time between two checkpoints of a pipeline [default: 500ms for s3, gs and az, otherwise none]
    #[arg(long, value_name = "D", value_parser = super::durations::duration, requires = "checkpoint_store")]
    pub checkpoint_store_interval: Option<Duration>,
    /// Proxy for the checkpoint store: a URL, or `env` to use HTTPS_PROXY, HTTP_PROXY and NO_PROXY
    #[arg(long, value_name = "URL", hide_env_values = true, requires = "checkpoint_store")]
    pub checkpoint_store_proxy: Option<String>,
    /// Client certificate for the checkpoint store
    #[arg(long, value_name = "FILE", requires_all = ["checkpoint_store", "checkpoint_store_key"])]
    pub checkpoint_store_cert: Option<PathBuf>,
    /// Private key of --checkpoint-store-cert
    #[arg(long, value_name = "FILE", requires = "checkpoint_store_cert")]
    pub checkpoint_store_key: Option<PathBuf>,
    /// Base directory for relative paths in programs
    #[arg(long, value_name = "DIR")]
    pub workdir: Option<PathBuf>,
    /// Directory of the files that programs may use as password_file; without it, password_file is rejected
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<PathBuf>,
    /// Directories in which programs may read and write files, or `none` [default: all files that the worker can
    /// access]
    #[arg(long, value_name = "DIR", value_delimiter = ',')]
    pub allow_files: Vec<PathBuf>,
    /// Hosts that programs may connect to, or `none`: broker.example, *.plant.example, 10.0.0.0/8, each with an
    /// optional :PORT [default: all]
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub allow_hosts: Vec<String>,
    /// Ports on which programs may listen, such as 8080 or 9000-9010, or `none` [default: all]
    #[arg(long, value_name = "PORT", value_delimiter = ',')]
    pub allow_listen: Vec<String>,
    /// Also serve metrics on --metrics-port; the REST API always serves /metrics
    #[arg(long)]
    pub metrics: bool,
    /// Port for --metrics
    #[arg(long, value_name = "PORT", default_value_t = 9090)]
    pub metrics_port: u16,
    /// Maximum write requests per second and client address; 0 means unlimited
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub rate_limit: u32,
    /// Allowed CORS origins, or *; by default none
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    pub cors_origins: Vec<String>,
    /// Maximum number of injected events queued for a pipeline
    #[arg(long, value_name = "N", default_value_t = 50_000)]
    pub max_queue_depth: usize,
    /// Allow read-only access without a key even if a key is configured
    #[arg(long)]
    pub allow_anonymous: bool,
    /// Maximum number of pipelines
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub max_pipelines: u32,
    /// Disk space for the dead letters of each pipeline, in MiB; the oldest are evicted and counted
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    pub max_dead_letters: u32,
    /// Memory limit in MiB; near the limit, the pipeline with the largest state is paused or stopped [default: the
    /// memory available to the process]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub max_memory: Option<u64>,
    /// Memory in MiB for the recent input that `rarog why` replays, shared by all pipelines; 0 turns it off [default:
    /// a tenth of the memory limit, at most 512]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..1 << 30))]
    pub why_memory: Option<u64>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// Log format
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Client certificate to present to coordinators and other workers [default: the --tls-cert certificate]
    #[arg(long, value_name = "FILE", requires = "tls_client_key")]
    pub tls_client_cert: Option<PathBuf>,
    /// Private key for --tls-client-cert
    #[arg(long, value_name = "FILE", requires = "tls_client_cert")]
    pub tls_client_key: Option<PathBuf>,
    #[command(flatten)]
    pub unsupported: ServerUnsupported,
}

/// Varpulis options that rarog does not support. They are parsed so that the error can name them.
#[derive(Clone, Debug, Default, Args)]
pub struct ServerUnsupported {
    #[arg(long, hide = true)]
    nats: Option<String>,
    #[arg(long, hide = true)]
    admin_password: Option<String>,
    #[arg(long, hide = true)]
    session_idle_timeout: Option<u32>,
    #[arg(long, hide = true)]
    session_absolute_timeout: Option<u32>,
    #[arg(long, hide = true)]
    max_sessions: Option<u32>,
}

impl ServerUnsupported {
    /// Returns the first unsupported option that was given.
    pub fn given(&self) -> Option<&'static str> {
        let given = [
            (self.nats.is_some(), "--nats"),
            (self.admin_password.is_some(), "--admin-password"),
            (self.session_idle_timeout.is_some(), "--session-idle-timeout"),
            (self.session_absolute_timeout.is_some(), "--session-absolute-timeout"),
            (self.max_sessions.is_some(), "--max-sessions"),
        ];
        given.iter().find_map(|(given, name)| given.then_some(*name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}
