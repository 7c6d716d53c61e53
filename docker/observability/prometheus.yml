global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/etc/lockstep/rules.yaml]
scrape_configs:
  - job_name: lockstep
    scheme: https
    tls_config: {ca_file: /pki/monitor/ca.crt, server_name: node}
    authorization: {credentials_file: /pki/monitor/token}
    # Docker's DNS answers with every node that runs, so scaling needs no change here.
    dns_sd_configs:
      - {names: [node], type: A, port: 7402}
