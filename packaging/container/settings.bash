#!/bin/bash
# Reads the settings of a node as the node will: from a file, and from the variables over it.

# A line of the file that `configure` writes. A file without it is the user's, and is never overwritten.
MARK='# Written at each start of the container.'
# Scripts made for Confluent's image expect the first. The others serve if it is the user's, or if the root is read-only.
PLACES=(/etc/kafka/kafka.properties {/tmp,/dev/shm,/opt/kafka/config,/opt/bitnami/kafka/config}/dohle-"$UID".properties)

# The value of each property.
declare -A SETTINGS
# The lines that `configure` adds to the user's file.
ADDED=()

say() {
    echo "$*" >&2
}

fail() {
    say "$@"
    exit 1
}

is_generated() {
    [ -f "$1" ] && grep -qsF "$MARK" "$1"
}

# Whether `configure` has written a file from variables alone.
is_from_variables() {
    [ "$(text_of "$1" | head -n 1)" = "$MARK" ]
}

# Whether a file is still the one that came with the image.
is_sample() {
    cmp -s "$1" "/usr/lib/dohle/samples$1"
}

# Prints a file. UTF-16, which PowerShell writes, becomes UTF-8 with a byte-order mark, so that lines can be read and added.
contents_of() {
    local order
    case "$(od -An -tx1 -N2 "$1")" in
    " ff fe" | " "??" 00") order=little ;;
    " fe ff" | " 00 "??) order=big ;;
    *)
        cat "$1"
        return ;;
    esac
    od -An -v -tu2 -w2 --endian="$order" "$1" | LC_ALL=C awk '
        function part(shift) { return 128 + int(code / shift) % 64 }
        BEGIN { printf "\357\273\277" }
        { code = $1 }
        code == 65279 { next }
        code >= 55296 && code < 56320 { high = code - 55296; next }
        code >= 56320 && code < 57344 { code = 65536 + high * 1024 + code - 56320 }
        code < 128 { printf "%c", code; next }
        code < 2048 { printf "%c%c", 192 + int(code / 64), part(1); next }
        code < 65536 { printf "%c%c%c", 224 + int(code / 4096), part(64), part(1); next }
        { printf "%c%c%c%c", 240 + int(code / 262144), part(4096), part(64), part(1) }
    '
}

# Prints a file without the byte-order mark and the line ends that editors on Windows add.
text_of() {
    contents_of "$1" | LC_ALL=C sed -e '1s/^\xef\xbb\xbf//' -e 's/\r$//' -e 's/\r/\n/g'
}

# Whether standard input has only ASCII.
is_ascii() {
    ! LC_ALL=C grep -q $'[\x80-\xff]'
}

# Prints the byte-order mark that a file with these lines needs. Without it, a password would be read as Latin-1.
byte_order_mark_for() {
    is_ascii <<<"$*" || printf '\xef\xbb\xbf'
}

# Prints a text in capitals, without spaces.
upper() {
    local text=${1// /}
    echo "${text^^}"
}

# Prints those of the names whose variables are not empty, a line for each.
set_variables() {
    local name
    for name in "$@"; do
        [ -z "${!name}" ] || echo "$name"
    done
}

# Usage: name_unused REASON LINES...
name_unused() {
    local name
    while read -r name; do
        [ -z "$name" ] || say "$name has no effect: $1"
    done < <(printf '%s\n' "${@:2}")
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
    text_of "$1" | LC_ALL=C awk '
        { sub(/^[ \t]+/, "") }
        line == "" && /^([#!]|$)/ { next }
        match($0, /\\+$/) && RLENGTH % 2 { line = line substr($0, 1, length($0) - 1); next }
        { line = line $0; sub(/[ \t]+$/, "", line); sub(/[ \t]*[=: \t][ \t]*/, "=", line); print line; line = "" }
    '
}

# Usage: set_property NAME VALUE
set_property() {
    [ "$1" != log.dir ] || unset 'SETTINGS[log.dirs]'
    SETTINGS[$1]=$2
}

# Prints a property as a line of a file. Usage: property_line NAME VALUE
property_line() {
    local value=${2//\\/\\\\}
    value=${value//$'\r'/}
    printf '%s=%s\n' "$1" "${value//$'\n'/\\n}"
}

# Sets a property in the file that `configure` writes. Usage: add NAME VALUE
add() {
    ADDED+=("$(property_line "$1" "$2")")
    SETTINGS[$1]=$2
}

add_default() {
    [ -n "${SETTINGS[$1]+set}" ] || add "$@"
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
    local entry name value folders=''
    while read -r -d '' entry; do
        name=${entry%%=*} value=${entry#*=}
        [[ $name == KAFKA_?* && $value =~ [^[:space:]](.*[^[:space:]])? ]] || continue
        value=${BASH_REMATCH[0]}
        name=${name#KAFKA_} && name=${name#CFG_} && name=${name,,}
        name=${name//___/-} && name=${name//_/.} && name=${name//../_}
        set_property "$name" "$value"
        [ "$name" != log.dirs ] || folders=$value
    done < <(env -0 | LC_ALL=C sort -z)
    # Among variables, log.dirs takes precedence over log.dir.
    [ -z "$folders" ] || set_property log.dirs "$folders"
}

# Prints the variable that sets a property.
variable_of() {
    local name=${1//_/__}
    name=${name//-/___} && name=${name//./_}
    echo "KAFKA_${name^^}"
}

# Prints the value that a variable gives to a property.
value_from_variables() {
    local variable
    variable=$(variable_of "$1")
    printenv "$variable" "KAFKA_CFG_${variable#KAFKA_}" || :
}

# Prints NAME:PROTOCOL for each listener that the node opens, and for the one at which it reaches the controllers.
listener_protocols() {
    local listeners map listener protocol
    listeners=$(upper "${SETTINGS[listeners]:-${SETTINGS[advertised.listeners]}},${SETTINGS[controller.listener.names]%%,*}")
    map=,$(upper "${SETTINGS[listener.security.protocol.map]}")
    for listener in ${listeners//,/ }; do
        listener=${listener%%:*} && protocol=$listener
        [[ ! $map =~ ,"$listener":([A-Z_]+) ]] || protocol=${BASH_REMATCH[1]}
        [[ $protocol == @(SSL|SASL_SSL|SASL_PLAINTEXT) ]] || protocol=PLAINTEXT
        echo "$listener:$protocol"
    done | sort -u
}

# Prints what SETTINGS demand of clients, a line for each.
protections() {
    local listeners=${SETTINGS[listeners]}${SETTINGS[advertised.listeners]} listener name
    for listener in $(listener_protocols); do
        [[ $listener != *:SASL_* ]] || echo SASL
        [[ $listener != *SSL ]] || echo TLS
    done
    for name in "${!SETTINGS[@]}"; do
        case "$name=${SETTINGS[$name]}" in
        authorizer.class.name=?*) echo "an authorizer" ;;
        *ssl.client.auth=required) echo "client certificates" ;;
        listener.name.*.sasl.jaas.config=?*) [ -n "$listeners" ] || echo SASL ;;
        esac
    done
}

# Prints what a file demands and SETTINGS do not, in one line.
lost_protections() {
    comm -23 <(read_file "$1" && protections | sort -u) <(protections | sort -u) | paste -s -d , | sed 's/,/, /g'
}

# Ends the container if a file demands something that SETTINGS do not. Usage: keep_protections FILE REASON
keep_protections() {
    local lost
    lost=$(lost_protections "$1")
    [ -z "$lost" ] || fail "$1 demands $lost, and the node would start without: $2"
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

# Replaces the program by the node. Probes look for a process with `kafka` in its command line.
start_node() {
    exec -a /opt/kafka/bin/dohle dohle server "$@"
}

# With ZooKeeper, -1 meant that the broker gets any id.
for name in KAFKA_{,CFG_}BROKER_ID; do
    [ "${!name}" != -1 ] || unset "$name"
done
# With the ending _FILE, each of these variables names a file that has the value, as in Bitnami's image.
for name in KAFKA_{CLUSTER_ID,KRAFT_CLUSTER_ID,INITIAL_CONTROLLERS,OPTS,MOUNTED_CONF_DIR,CFG_SASL_ENABLED_MECHANISMS} \
    KAFKA_{CLIENT_{USERS,PASSWORDS,LISTENER_NAME},{INTER_BROKER,CONTROLLER}_{USER,PASSWORD}} \
    KAFKA_{CERTIFICATE_PASSWORD,TLS_{TYPE,CLIENT_AUTH}}; do
    file=${name}_FILE && file=${!file}
    [ -n "$file" ] || continue
    [[ -f $file && -r $file ]] || fail "user $UID cannot read $file, which ${name}_FILE names"
    export "$name=$(text_of "$file")"
    unset "${name}_FILE"
done
