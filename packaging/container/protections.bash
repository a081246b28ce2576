#!/bin/bash
# Ends the container if the node would start without a protection that a file or a variable demands. Needs settings.bash.

# Prints NAME:PORT:ROLE for each listener that SETTINGS list.
listed_listeners() {
    local listeners controllers listener role
    listeners=$(upper "${SETTINGS[listeners]:-${SETTINGS[advertised.listeners]}}")
    controllers=,$(upper "${SETTINGS[controller.listener.names]}"),
    for listener in ${listeners//,/ }; do
        role=broker
        [[ $controllers != *,"${listener%%:*}",* ]] || role=controller
        echo "${listener%%:*}:${listener##*:}:$role"
    done
}

# Prints what a listener demands of clients, a line for each. Usage: listener_protections NAME PROTOCOL
listener_protections() {
    local client_auth=${SETTINGS[listener.name.${1,,}.ssl.client.auth]}
    # As in Kafka, a listener with SASL_SSL only follows its own setting.
    [ "$2" != SSL ] || client_auth=${client_auth:-${SETTINGS[ssl.client.auth]}}
    [[ $2 != SASL_* ]] || echo SASL
    [[ $2 != *SSL ]] || echo TLS
    [[ $2 != *SSL || ${client_auth,,} != required ]] || echo "client certificates"
}

# Whether SETTINGS have an authorizer, or a listener that demands a login or a certificate.
has_logins_or_authorizer() {
    local listener
    [ -z "${SETTINGS[authorizer.class.name]}" ] || return 0
    for listener in $(listener_protocols); do
        [[ $(listener_protections "${listener%:*}" "${listener#*:}") != *@(SASL|certificates)* ]] || return 0
    done
    return 1
}

# Prints what SETTINGS demand at one listener or more, a line for each.
protections_at_any_listener() {
    local listeners=${SETTINGS[listeners]}${SETTINGS[advertised.listeners]} listener name
    for listener in $(listener_protocols); do
        listener_protections "${listener%:*}" "${listener#*:}"
    done
    for name in "${!SETTINGS[@]}"; do
        case "$name=${SETTINGS[$name],,}" in
        *ssl.client.auth=required) echo "client certificates" ;;
        listener.name.*.sasl.jaas.config=?*) [ -n "$listeners" ] || echo SASL ;;
        esac
    done
}

# Prints what SETTINGS demand of the whole node, a line for each. ALLOW_EVERYONE stands for allow.everyone.if.no.acl.found if that is
# not set: a file that leaves it out demands nothing, but a node then needs ACLs. Usage: node_protections ROLES ALLOW_EVERYONE
node_protections() {
    local allows_everyone=${SETTINGS[allow.everyone.if.no.acl.found]:-$2}
    # Brokers and controllers may share a file, whose listeners for clients a controller does not open.
    [ "$1" = controller ] || protections_at_any_listener
    [ -n "${SETTINGS[authorizer.class.name]}" ] || return 0
    echo "an authorizer"
    [ "${allows_everyone,,}" != false ] || echo "an ACL for each access"
}

# Prints what SETTINGS demand of a listener of the node, a line for each. One that they do not list must be as protected as theirs at
# its port, or else as the least protected of theirs. Usage: demands_on NAME PROTOCOL [NAME:PORT:ROLE]
demands_on() {
    local listed peers peer
    listed=$(listed_listeners)
    if [[ $'\n'$listed == *$'\n'"$1":* ]]; then
        listener_protections "$1" "$(protocol_of "$1")"
        return
    fi
    listener_protections "$1" "$(protocol_of "$1" "$2")"
    [ -n "$3" ] || return 0
    mapfile -t peers < <(grep -F ":${3#*:}" <<<"$listed" || grep -F ":${3##*:}" <<<"$listed")
    for peer in "${peers[@]}"; do
        listener_protections "${peer%%:*}" "$(protocol_of "${peer%%:*}")"
    done | sort | uniq -c | sed -n "s/^ *${#peers[@]} //p"
}

# Prints the lines of the first text that the second lacks, in one line.
missing_lines() {
    comm -23 <(sort -u <<<"$1") <(sort -u <<<"$2") | sed '/^$/d' | paste -s -d , | sed 's/,/, /g'
}

# Prints what other settings demand and SETTINGS do not, in one line. The arguments are a command that turns SETTINGS into those.
lost_protections() {
    local roles=${SETTINGS[process.roles]} lost listener name protocol listed
    lost=$(missing_lines "$("$@" && node_protections "$roles" true)" "$(node_protections "$roles" false)")
    [ -z "$lost" ] || { echo "$lost" && return; }
    for listener in $(listener_protocols); do
        name=${listener%:*} protocol=${listener#*:}
        listed=$(listed_listeners | awk -F : -v name="$name" '$1 == name && !found++')
        lost=$(missing_lines "$("$@" && demands_on "$name" "$protocol" "$listed")" "$(listener_protections "$name" "$protocol")")
        [ -z "$lost" ] || { echo "$lost at the listener $name" && return; }
    done
}

# Ends the container if other settings demand something that SETTINGS do not. Usage: keep_protections_of SOURCE REASON COMMAND...
keep_protections_of() {
    local lost
    lost=$(lost_protections "${@:3}")
    [ -z "$lost" ] || fail "$1 demands $lost, and the node would start without: $2"
}

# Ends the container if a file demands something that SETTINGS do not. Usage: keep_protections FILE REASON
keep_protections() {
    keep_protections_of "$1" "$2" read_file "$1"
}

# Names each variable that its twin with or without CFG overrides, and ends the container if security depends on it.
check_twin_variables() {
    local name twin winner loser
    for name in "${!KAFKA_CFG_@}"; do
        twin=KAFKA_${name#KAFKA_CFG_}
        [[ -n ${!name} && -n ${!twin} && ${!name} != "${!twin}" ]] || continue
        # The node reads the variables in the order of their names.
        { read -r loser && read -r winner; } < <(printf '%s\n' "$name" "$twin" | LC_ALL=C sort)
        keep_protections_of "$loser" "$winner takes precedence. Remove one of the two" set_variable "$loser" "${!loser}"
        say "$loser has no effect: $winner takes precedence"
    done
}
