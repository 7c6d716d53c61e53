global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/etc/lockstep/rules.yaml]
scrape_configs:
  - job_name: lockstep
    # Docker's DNS answers with every node that runs, so scaling needs no change here.
    dns_sd_configs:
      - {names: [node], type: A, port: 7402}
