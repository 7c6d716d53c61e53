#!/usr/bin/env bash
# Creates what the order system needs, and writes a token for each of its users to the current directory.
set -euo pipefail

for queue in orders parcels; do
  lockstepctl queue create "$queue" --deletion-protection --visibility 5s \
    --min-backoff 200ms --max-backoff 1m --attempt-timeout 10s --dead-letters-block-key
done
lockstepctl cache ns create shop --one-shard --deletion-protection

lockstepctl queue create reports
lockstepctl schedule put nightly-report --cron "${REPORT_CRON:-0 2 * * *}" --time-zone Europe/Berlin --queue reports

lockstepctl user add shop --allow 'queue publish orders'
lockstepctl user add pay --allow 'queue consume orders' --allow 'queue publish parcels' --allow 'cache use shop'
lockstepctl user add ship --allow 'queue consume parcels' --allow 'lock use trucks/*' --allow 'cache use shop'
lockstepctl user add report --allow 'queue consume reports' --allow 'cache read shop'
lockstepctl user add support --allow 'queue redrive orders' --allow 'queue redrive parcels'

umask 077
for user in shop pay ship report support; do
  lockstepctl token new "$user" > "$user.token"
done
