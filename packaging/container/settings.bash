#!/bin/bash
# Reads the settings of a node as the node will: from a file, and from the variables over it.

# A line of the file that `configure` writes. A file without it is the user's, and is never overwritten.
MARK='# Written at each start of the container.'
# Scripts made for Confluent's image expect the first. The others serve if it is the user's, or if the root is read-only.
PLACES=(/etc/kafka/kafka.properties {/tmp,/dev/shm,/opt/kafka/config,/opt/bitnami/kafka/config}/dohle-"$UID".properties)

# The value of each property.
declare -A SETTINGS

say() {
    echo "$*" >&2
}

fail() {
    say "$@"
    exit 1
}

is_generated() {
    [ -f "$1" ] && grep -qsxF "$MARK" "$1"
}

# Prints the path of the file that `configure` has written.
generated_file() {
    local file
    for file in "${PLACES[@]:1}"; do
        if is_generated "$file"; then
            echo "$file"
            return
        fi
    done
    echo "${PLACES[0]}"
}

# Prints each property of a file as NAME=VALUE, in one line. Escapes stay as they are.
properties_of() {
    LC_ALL=C awk '
        NR == 1 { sub(/^\357\273\277/, "") }
        { sub(/\r$/, ""); sub(/^[ \t]+/, "") }
        line == "" && /^([#!]|$)/ { next }
        match($0, /\\+$/) && RLENGTH % 2 { line = line substr($0, 1, length($0) - 1); next }
        { line = line $0; sub(/[ \t]+$/, "", line); sub(/[ \t]*[=: \t][ \t]*/, "=", line); print line; line = "" }
    ' "$1"
}

# Usage: set_property NAME VALUE
set_property() {
    [ "$1" != log.dir ] || unset 'SETTINGS[log.dirs]'
    SETTINGS[$1]=$2
}

# Replaces SETTINGS by the properties of a file.
read_file() {
    local line
    SETTINGS=()
    while read -r line; do
        [[ $line != [!=]*=* ]] || SETTINGS[${line%%=*}]=${line#*=}
    done < <(properties_of "$1")
}

# Sets the properties that variables name.
read_variables() {
    local entry name
    while read -r -d '' entry; do
        name=${entry%%=*}
        [[ $name == KAFKA_?* && -n ${entry#*=} ]] || continue
        name=${name#KAFKA_} && name=${name#CFG_} && name=${name,,}
        name=${name//___/-} && name=${name//_/.} && name=${name//../_}
        set_property "$name" "${entry#*=}"
    done < <(env -0 | LC_ALL=C sort -z)
}

# Prints the variable that sets a property.
variable_of() {
    local name=${1//_/__}
    name=${name//-/___} && name=${name//./_}
    echo "KAFKA_${name^^}"
}

# Prints what SETTINGS demand of clients, a line for each.
protections() {
    local listeners=${SETTINGS[listeners]:-${SETTINGS[advertised.listeners]}} map=,${SETTINGS[listener.security.protocol.map]}
    local listener protocol name
    map=${map^^} && map=${map// /}
    for listener in ${listeners//,/ }; do
        protocol=${listener%%:*} && protocol=${protocol^^}
        [[ ! $map =~ ,"$protocol":([A-Z_]+) ]] || protocol=${BASH_REMATCH[1]}
        [[ $protocol != SASL_* ]] || echo SASL
        [[ $protocol != *SSL ]] || echo TLS
    done
    for name in "${!SETTINGS[@]}"; do
        case "$name=${SETTINGS[$name]}" in
        authorizer.class.name=?*) echo "an authorizer" ;;
        *ssl.client.auth=required) echo "client certificates" ;;
        listener.name.*.sasl.jaas.config=?*) [ -n "$listeners" ] || echo SASL ;;
        esac
    done
}

# Ends the container if a file demands something that SETTINGS do not. Usage: keep_protections FILE REASON
keep_protections() {
    local lost
    lost=$(comm -23 <(read_file "$1" && protections | sort -u) <(protections | sort -u) | paste -s -d ,)
    [ -z "$lost" ] || fail "$1 demands ${lost//,/, }, and the node would start without: $2"
}

# Bitnami's image takes this file without being told.
find_jaas_file() {
    local file
    for file in {"${KAFKA_MOUNTED_CONF_DIR:-/bitnami/kafka/config}",/opt/bitnami/kafka/config}/kafka_jaas.conf; do
        if [[ -f $file && $KAFKA_OPTS != *java.security.auth.login.config* ]]; then
            export KAFKA_OPTS="$KAFKA_OPTS -Djava.security.auth.login.config=$file"
        fi
    done
}
