#!/bin/bash
# Reads the settings of a node as the node will: from a file, and from the variables over it.

# A line of the file that `configure` writes. A file without it is the user's, and is never overwritten.
MARK='# Written at each start of the container.'
# Scripts made for Confluent's image expect the first. The others serve if it is the user's, or if the root is read-only.
PLACES=(/etc/kafka/kafka.properties {/tmp,/dev/shm,/opt/kafka/config,/opt/bitnami/kafka/config}/dohle-"$UID".properties)
# The sample files differ from this one only in their log directory and their voters.
SAMPLE=/usr/lib/dohle/samples/etc/kafka/server.properties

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

# Whether a file is one that came with the image, with or without changes by a script.
began_as_sample() {
    [ "$(text_of "$1" | head -n 1)" = "$(head -n 1 "$SAMPLE")" ]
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

# Prints a list of names in capitals, without spaces, and without the backslashes that Java writes before colons.
upper() {
    local text=${1//[[:space:]\\]/}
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

is_yaml() {
    [[ ${1,,} == *.y?(a)ml ]]
}

# Prints each property of a file as NAME=VALUE, in one line. Escapes stay as they are. Fails if a YAML file cannot be parsed.
properties_of() {
    if is_yaml "$1"; then
        dohle file-properties -- "$1"
        return
    fi
    text_of "$1" | LC_ALL=C awk '
        function finish() { sub(/[ \t]+$/, "", line); sub(/[ \t]*[=: \t][ \t]*/, "=", line); print line; line = "" }
        { sub(/^[ \t]+/, "") }
        line == "" && /^([#!]|$)/ { next }
        match($0, /\\+$/) && RLENGTH % 2 { line = line substr($0, 1, length($0) - 1); next }
        { line = line $0; finish() }
        END { if (line != "") finish() }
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

# Sets a property for a variable that the node does not read itself. Like all variables, it takes precedence over the file.
# Needs protections.bash. Usage: add_for_variable VARIABLE NAME VALUE
add_for_variable() {
    if [ -n "$(value_from_variables "$2")" ]; then
        keep_protections_of "$1" "another variable sets $2. Remove one of the two" set_property "$2" "$3"
        say "$1 has no effect: another variable sets $2"
    else
        add "$2" "$3"
    fi
}

# Sets the properties of a file over SETTINGS.
apply_file() {
    local line
    while read -r line; do
        [[ $line != [!=]*=* ]] || SETTINGS[${line%%=*}]=${line#*=}
    done < <(properties_of "$1")
}

# Replaces SETTINGS by the properties of a file.
read_file() {
    SETTINGS=()
    apply_file "$1"
}

# Sets the property that a variable names. Usage: set_variable VARIABLE VALUE
set_variable() {
    local name=${1#KAFKA_}
    name=${name#CFG_} && name=${name,,}
    name=${name//___/-} && name=${name//_/.} && name=${name//../_}
    [ -z "$name" ] || set_property "$name" "$2"
}

# Sets the properties that variables name.
read_variables() {
    local entry name value folders=''
    while read -r -d '' entry; do
        name=${entry%%=*} value=${entry#*=}
        [[ $name == KAFKA_?* && $value =~ [^[:space:]](.*[^[:space:]])? ]] || continue
        value=${BASH_REMATCH[0]}
        set_variable "$name" "$value"
        [[ $name != KAFKA_?(CFG_)LOG_DIRS ]] || folders=$value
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

# Prints the security protocol of a listener. Usage: protocol_of NAME [PROTOCOL_UNLESS_MAPPED]
protocol_of() {
    local protocol=${2:-$1}
    [[ ! ,$(upper "${SETTINGS[listener.security.protocol.map]}") =~ ,"$1":([A-Z_]+) ]] || protocol=${BASH_REMATCH[1]}
    [[ $protocol == @(SSL|SASL_SSL|SASL_PLAINTEXT) ]] || protocol=PLAINTEXT
    echo "$protocol"
}

# Prints NAME:PROTOCOL for each listener that the node opens, and for the one at which it reaches the controllers.
listener_protocols() {
    local listeners listener
    listeners=$(upper "${SETTINGS[listeners]:-${SETTINGS[advertised.listeners]:-PLAINTEXT}},${SETTINGS[controller.listener.names]%%,*}")
    for listener in ${listeners//,/ }; do
        echo "${listener%%:*}:$(protocol_of "${listener%%:*}")"
    done | sort -u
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

# Prints the path of the JAAS file that KAFKA_OPTS names, if there is one.
jaas_file() {
    [[ ! $KAFKA_OPTS =~ .*java\.security\.auth\.login\.config=+[\"\']?(file:(//)?)?([^[:space:]\"\']+) ]] || echo "${BASH_REMATCH[3]}"
}

# Whether a file is a JAAS file with a section for the listeners of a node.
has_server_login() {
    [[ -f $1 && -r $1 ]] && text_of "$1" | grep -qE '^[^#=]*KafkaServer[[:space:]]*(\{|$)'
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
