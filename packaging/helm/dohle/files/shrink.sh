#!/usr/bin/env bash
# The Jobs around an upgrade or rollback. A StatefulSet removes its last pods whatever they hold, so `drain` empties them before, and
# `finish` removes their votes and registrations afterwards: a controller that still runs would join again.
#
# MEMBERS has a line with the id, the pod and the roles of each node in the new values, and CONTROLLER_TEMPLATES one with the name and
# the checksum of the pod template of each pool of controllers.
set -euo pipefail

installed=/etc/dohle/cluster
# With this property, the commands wait for a node that is restarting.
printf '%s\n' default.api.timeout.ms=60000 "$CLIENT_PROPERTIES" >/tmp/client.properties

tool() { dohle "$@" --bootstrap-server "$SERVER" --command-config /tmp/client.properties; }
quorum() { dohle kafka-metadata-quorum --bootstrap-server "$SERVER" --command-config /tmp/client.properties describe "$@"; }
stays() { grep -q "^$1 " <<<"$MEMBERS"; }
refuse() {
    echo "$* Nothing was changed." >&2
    exit 1
}

restarts_controllers() {
    local pool checksum
    while read -r pool checksum; do
        if grep -q "^$pool " <<<"$CONTROLLER_TEMPLATES" && ! grep -qx "$pool $checksum" <<<"$CONTROLLER_TEMPLATES"; then
            return 0
        fi
    done <$installed/controller-templates
    return 1
}

# The controllers that leave keep their votes until `finish`. The values cannot tell whether the others have a vote yet, and run.
check_majority() {
    local table id fetched role newest voters=0 remaining=0
    table=$(quorum --replication) || refuse "Controllers can leave only while the cluster answers."
    newest=$(awk '$7 == "Leader" { print $5 }' <<<"$table")
    while read -r id _ _ _ fetched _ role; do
        [[ $role == Leader || $role == Follower ]] || continue
        voters=$((voters + 1))
        if stays "$id" && ((newest - fetched < 10000)); then
            remaining=$((remaining + 1))
        fi
    done <<<"$table"
    if ((2 * remaining <= voters)); then
        echo "$table"
        refuse "Only $remaining of $voters voters stay and answer, which is no majority. Remove fewer controllers in one upgrade."
    fi
    # With --wait, Helm runs `finish` only after the restarts, which in turn would wait for a majority that can do without them.
    if ((remaining < voters && 2 * (remaining - 1) <= voters)) && restarts_controllers; then
        refuse "The quorum cannot lose voters and restart the others at once. Remove the controllers in one upgrade, and change the pods in another."
    fi
}

# Asks the cluster only if nodes leave, so that an upgrade can repair a cluster that is down.
drain() {
    local id pod roles now known leaving=() loses_controllers=false knows_cluster=false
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
            [ -n "$now" ] || loses_controllers=true
            [[ " $FOUNDERS " != *" $id "* ]] || knows_cluster=true
        fi
        [[ -n $now || $roles != *broker* ]] || leaving+=("$id")
    done <$installed/members
    ! $loses_controllers || check_majority
    $knows_cluster || refuse "The new controllers $FOUNDERS would found a second cluster. Give their pools a higher idOffset."
    if [ ${#leaving[@]} -gt 0 ]; then
        # A pod that has never started is unknown to the cluster, and `dohle drain` refuses its id.
        known=$(registered && occupied) || refuse "Brokers can leave only while the cluster answers."
        mapfile -t leaving < <(printf '%s\n' "${leaving[@]}" | grep -Fx "$(cut -d ' ' -f 1 <<<"$known")")
    fi
    if [ ${#leaving[@]} -eq 0 ]; then
        echo "No broker leaves."
        return
    fi
    # The shell is the first process of the container, and would ignore SIGTERM.
    exec dohle drain "${leaving[@]}" --yes "$@" --bootstrap-server "$SERVER" --command-config /tmp/client.properties
}

# Prints the id and the host of each registered broker and each voter.
registered() {
    local brokers status
    brokers=$(tool kafka-cluster list-endpoints --include-fenced-brokers) || return
    status=$(quorum --status) || return
    awk 'NR > 1 { print $1, $2 }' <<<"$brokers"
    grep '^CurrentVoters' <<<"$status" | tr '{' '\n' | sed -n 's|^"id": \([0-9]*\),.*://\([^:]*\):.*|\1 \2|p'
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
