#!/usr/bin/env bash
# Everyday work of an operator, with the pipelines that people build around Kafka's tools. Usage: runbook.sh HOST:PORT
set -euo pipefail
to=(--bootstrap-server "$1")

# Check the quorum and the release.
./kafka-metadata-quorum.sh "${to[@]}" describe --status | awk '/^LeaderId/ { print $2 }'
#> 1
./kafka-features.sh "${to[@]}" describe | awk '$2 == "metadata.version" { print $8 }'
#> 4.4-IV2

# Fill a topic, and count its records.
./kafka-topics.sh "${to[@]}" --create --topic orders --replica-assignment 2,2 >/dev/null
./kafka-producer-perf-test.sh --topic orders --num-records 2000 --record-size 1000 --throughput -1 \
    --producer-props "bootstrap.servers=$1" acks=all | grep 99th | cut -d ' ' -f 1
#> 2000
sum() {
    ./kafka-run-class.sh org.apache.kafka.tools.GetOffsetShell "${to[@]}" --topic orders --time "$1" | awk -F : '{ n += $3 } END { print n }'
}
echo $(($(sum -1) - $(sum -2)))
#> 2000

# Empty broker 2, and keep the way back.
echo '{"version": 1, "topics": [{"topic": "orders"}]}' >topics.json
./kafka-reassign-partitions.sh "${to[@]}" --generate --topics-to-move-json-file topics.json --broker-list 1 >both
sed -n 2p both | grep -o '"replicas":[^,]*' | uniq
#> "replicas":[2]
tail -n 1 both >plan.json
./kafka-reassign-partitions.sh "${to[@]}" --execute --reassignment-json-file plan.json --throttle 50000000 | tail -n 1
#> Successfully started partition reassignments for orders-0,orders-1
until [[ $(./kafka-reassign-partitions.sh "${to[@]}" --verify --reassignment-json-file plan.json) == *Clearing* ]]; do :; done

# The size of the topic in megabytes, and the records in its files.
./kafka-log-dirs.sh "${to[@]}" --describe --broker-list 1 --topic-list orders | grep '^{' | grep -o '"size":[0-9]*' |
    awk -F : '{ n += $2 } END { print int(n / 1000000) }'
#> 2
./kafka-dump-log.sh --deep-iteration --files "$(echo 1?/orders-?/*.log | tr ' ' ,)" | grep -c '^| offset'
#> 2000
./kafka-consumer-perf-test.sh "${to[@]}" --topic orders --messages 2000 --timeout 60000 | tail -n 1 | awk -F ', ' '{ print $3, $5 }'
#> 1.9073 2000

# Purge it.
./kafka-get-offsets.sh "${to[@]}" --topic orders |
    awk -F : '{ printf "%s{\"topic\": \"%s\", \"partition\": %d, \"offset\": %d}", (NR > 1 ? "," : ""), $1, $2, $3 }' |
    sed 's/.*/{"partitions": [&], "version": 1}/' >purge.json
./kafka-delete-records.sh "${to[@]}" --offset-json-file purge.json | grep -c low_watermark
#> 2
sum -2
#> 2000
