# A demonstration: runs orchestray as root on a Ray cluster with a head and workers, set up over ssh.
#
#   ray get-auth-token --generate           once, on the machine that runs these commands
#   orchestray certificates ~/.ray/orchestray-tls 10.0.0.11 10.0.0.12 10.0.0.13
#   $EDITOR cluster.yaml orchestray.conf.json
#   ray up cluster.yaml                     in this folder: installs, starts the head, `orchestray up`, the workers
#   ray dashboard cluster.yaml              then http://127.0.0.1:8265, with the token
#   ray exec cluster.yaml 'orchestray down --ray-address 10.0.0.11:6380' && ray down cluster.yaml
#
# Needs ssh and rsync here and on the head, and Python 3.14 with venv everywhere. Ray requires the same Python
# on all hosts, including its patch version. The head reaches the workers by ssh, with a copy of the key.
# A head that is started this way is not restarted if it is killed. For that, use the systemd units that
# `orchestray template` prints (docs/deploy/ray.md).

cluster_name: orchestray

provider:
  type: local
  head_ip: 10.0.0.11
  worker_ips: [10.0.0.12, 10.0.0.13]

auth:
  ssh_user: root
  ssh_private_key: ~/.ssh/id_ed25519

# Keep all workers running: probes request no CPUs, so Ray would remove the workers as idle.
min_workers: 2
max_workers: 2

file_mounts:
  ~/.ray/auth_token: ~/.ray/auth_token
  ~/.ray/orchestray-tls/ca.pem: ~/.ray/orchestray-tls/ca.pem
  ~/.ray/orchestray-tls/node.pem: ~/.ray/orchestray-tls/node.pem
  ~/.ray/orchestray-tls/node.key: ~/.ray/orchestray-tls/node.key
  ~/orchestray-src: .
rsync_exclude: [".git", ".venv", "build", "*.egg-info", "__pycache__", ".*_cache"]

# Workers copy ~/orchestray-src from the head. The configuration is moved out of it, so that they get no password.
setup_commands:
  - &hide test ! -e ~/orchestray-src/orchestray.conf.json || mv ~/orchestray-src/orchestray.conf.json ~
  - test -x ~/orchestray/bin/pip || python3.14 -m venv ~/orchestray
  - ~/orchestray/bin/pip install --quiet --disable-pip-version-check -c ~/orchestray-src/constraints.txt ~/orchestray-src
  - grep -qs orchestray/bin ~/.bashrc || echo 'export PATH=~/orchestray/bin:$PATH' >>~/.bashrc
  # Passwords travel between the actors. Ray reads ~/.bashrc before each command, so this covers `ray exec` too.
  - >-
    grep -qs orchestray-tls ~/.bashrc || echo 'export RAY_USE_TLS=1 RAY_TLS_CA_CERT=~/.ray/orchestray-tls/ca.pem
    RAY_TLS_SERVER_CERT=~/.ray/orchestray-tls/node.pem RAY_TLS_SERVER_KEY=~/.ray/orchestray-tls/node.key' >>~/.bashrc

# `ray stop` would stop every Ray on the host. The first command kills only this cluster's processes, found by
# their open files. (Ray's agents hide their command line, and outlive a worker whose head is gone.)
# RAY_enable_autoscaler_v2=0: Ray's new autoscaler counts the head as a worker, and would start one too few.
# RAY_worker_niceness=0: with Ray's default of 15, failovers would wait for other programs on a busy host.
# RAY_memory_monitor_refresh_ms=0, RAY_worker_oom_score_adjustment=0: when memory is short, Ray would kill its workers,
# which are orchestray's actors, or let the kernel kill them.
# RAY_START_HOOK: actors start as forks of one process that has imported everything, and Ray contacts neither cloud
# metadata services nor its usage collector.
head_start_ray_commands:
  - &stop "ours() { find /proc/[0-9]*/fd -lname '*/orchestray/ray/session_*' 2>/dev/null | cut -d/ -f3 | sort -u; }; ours | xargs -r kill; for i in $(seq 50); do test -n \"$(ours)\" || break; sleep 0.2; done; ours | xargs -r kill -KILL || true"
  - *hide # `ray up --restart-only` skips the setup commands
  - rm -f ~/orchestray/ray/ray_current_cluster
  - >-
    RAY_AUTH_MODE=token RAY_enable_autoscaler_v2=0
    RAY_worker_niceness=0 RAY_worker_maximum_startup_concurrency=4
    RAY_memory_monitor_refresh_ms=0 RAY_worker_oom_score_adjustment=0
    RAY_health_check_period_ms=1000 RAY_health_check_timeout_ms=2000 RAY_health_check_failure_threshold=5
    RAY_gcs_rpc_server_reconnect_timeout_s=20 RAY_START_HOOK=orchestray.lighten_ray_start
    ~/orchestray/bin/ray start --head --disable-usage-stats --autoscaling-config=~/ray_bootstrap_config.yaml
    --node-ip-address=10.0.0.11 --port=6380 --temp-dir=$HOME/orchestray/ray
    --num-cpus=2 --object-store-memory=100000000 --include-log-monitor=false
    --dashboard-host=127.0.0.1 --dashboard-port=8265 --dashboard-agent-listen-port=52365
  - RAY_AUTH_MODE=token ~/orchestray/bin/orchestray up --ray-address 10.0.0.11:6380 --config ~/orchestray.conf.json

# Each worker uses the address at which the head reached it.
worker_start_ray_commands:
  - *stop
  - >-
    RAY_AUTH_MODE=token
    RAY_worker_niceness=0 RAY_worker_maximum_startup_concurrency=4
    RAY_memory_monitor_refresh_ms=0 RAY_worker_oom_score_adjustment=0
    RAY_gcs_rpc_server_reconnect_timeout_s=20 RAY_START_HOOK=orchestray.lighten_ray_start
    ~/orchestray/bin/ray start --disable-usage-stats --address=$RAY_HEAD_IP:6380
    --node-ip-address=$(echo $SSH_CONNECTION | cut -d ' ' -f 3) --temp-dir=$HOME/orchestray/ray
    --num-cpus=2 --object-store-memory=100000000 --include-log-monitor=false
    --dashboard-agent-listen-port=52365

# In a cloud, replace `provider`, `auth` and `min_workers` with the following, and use $(hostname -I | cut -d ' ' -f 1)
# as the head's address in the commands above. This example is for AWS, where Ray creates the keys and groups:
#
# provider:
#   type: aws
#   region: eu-central-1
#   cache_stopped_nodes: false
# auth:
#   ssh_user: ubuntu
# max_workers: 2
# head_node_type: head
# available_node_types:
#   head:
#     resources: {}
#     node_config: {InstanceType: t3.medium, ImageId: ami-0123456789abcdef0}   # an Ubuntu or Debian image
#   worker:
#     min_workers: 2
#     max_workers: 2
#     resources: {}
#     node_config: {InstanceType: t3.small, ImageId: ami-0123456789abcdef0}
