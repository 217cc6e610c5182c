# An example for a cluster on one machine. Change the targets, and give a token or certificates if the nodes
# ask for them.
global:
  scrape_interval: 15s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: raft
    static_configs:
      - targets: ["127.0.0.1:12000", "127.0.0.1:12001", "127.0.0.1:12002"]
