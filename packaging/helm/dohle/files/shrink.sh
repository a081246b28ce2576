#!/usr/bin/env bash
# The Jobs around an upgrade or rollback. A StatefulSet removes its last pods whatever they hold, so `drain` empties them before, and
# `finish` removes their votes and registrations afterwards: a controller that still runs would join again.
#
# MEMBERS has a line with the id, the pod and the roles of each node in the new values.
set -euo pipefail

installed=/etc/dohle/cluster
echo "$CLIENT_PROPERTIES" >/tmp/client.properties

tool() { dohle "$@" --bootstrap-server "$SERVER" --command-config /tmp/client.properties; }
stays() { grep -q "^$1 " <<<"$MEMBERS"; }
refuse() {
    echo "$* Nothing was changed." >&2
    exit 1
}

# Asks the cluster only if brokers leave, so that an upgrade can repair a cluster that is down.
drain() {
    local id pod roles now leaving=() voters=0 remaining=0 knows_cluster=false
    if [ ! -e $installed/members ]; then
        echo "Nothing is installed yet."
        return
    fi
    [ "$(<$installed/id)" = "$CLUSTER_ID" ] || refuse "clusterId cannot change. It is $(<$installed/id)."
    while read -r id pod roles; do
        now=$(grep -e "^$id " -e " $pod " <<<"$MEMBERS" || :)
        if [ -n "$now" ] && [ "$now" != "$id $pod $roles" ]; then
            refuse "$pod is node $id with the roles $roles. The name, roles and idOffset of a pool cannot change: add another pool."
        fi
        if [[ $roles == *controller* ]]; then
            voters=$((voters + 1))
            [ -z "$now" ] || remaining=$((remaining + 1))
            [[ " $FOUNDERS " != *" $id "* ]] || knows_cluster=true
        fi
        [[ -n $now || $roles != *broker* ]] || leaving+=("$id")
    done <$installed/members
    if ((2 * remaining <= voters)); then
        refuse "Only $remaining of $voters controllers would remain, which is no majority. Remove fewer in one upgrade."
    fi
    $knows_cluster || refuse "The new controllers $FOUNDERS would found a second cluster. Give their pools a higher idOffset."
    if [ ${#leaving[@]} -eq 0 ]; then
        echo "No broker leaves."
        return
    fi
    # The shell is the first process of the container, and would ignore SIGTERM.
    exec dohle drain "${leaving[@]}" --execute "$@" --bootstrap-server "$SERVER" --command-config /tmp/client.properties
}

# Prints the id and the host of each registered broker and each voter.
registered() {
    local brokers quorum
    brokers=$(tool kafka-cluster list-endpoints --include-fenced-brokers) || return
    quorum=$(dohle kafka-metadata-quorum --bootstrap-server "$SERVER" --command-config /tmp/client.properties describe --status) || return
    awk 'NR > 1 { print $1, $2 }' <<<"$brokers"
    grep '^CurrentVoters' <<<"$quorum" | tr '{' '\n' | sed -n 's|^"id": \([0-9]*\),.*://\([^:]*\):.*|\1 \2|p'
}

# Prints the ids of the brokers that have replicas.
occupied() {
    tool kafka-topics --describe | sed -n 's/.*\tReplicas: \([0-9,]*\).*/\1/p' | tr , '\n' | sort -u
}

finish() {
    local nodes in_use id host roles gone=() empty=()
    until nodes=$(registered) && in_use=$(occupied); do
        if ((SECONDS > 600)); then
            echo "The cluster has not answered for ten minutes. Repeat the upgrade once it runs." >&2
            exit 1
        fi
        sleep 2
    done
    while read -r id host; do
        # Nodes with other names are not this release's.
        [[ $host != *".$DOMAIN" ]] || stays "$id" || gone+=("$id")
    done < <(sort -u <<<"$nodes")
    [ ${#gone[@]} -eq 0 ] || tool drain "${gone[@]}" --unregister --timeout 3600

    # A broker that was drained earlier returns with its cordon, which can be lifted only while it runs.
    while read -r id _ roles; do
        [[ $roles != *broker* ]] || grep -qx "$id" <<<"$in_use" || empty+=("$id")
    done < <(grep . <<<"$MEMBERS")
    [ ${#empty[@]} -eq 0 ] || tool drain "${empty[@]}" --cancel --timeout 3600
}

"$@"
