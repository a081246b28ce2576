#!/bin/bash
# Translates the variables and folders of Bitnami's image into settings. Needs settings.bash.

# The folder for the user's files, and the one in which that image has its own.
BITNAMI_MOUNTED=${KAFKA_MOUNTED_CONF_DIR:-/bitnami/kafka/config}
BITNAMI_OWN=/opt/bitnami/kafka/config
INIT_SCRIPTS=/docker-entrypoint-initdb.d

# The names and passwords of the clients, and the lines of producer.properties and consumer.properties.
USERS=() PASSWORDS=() CLIENT_LINES=()

is_for_bitnami() {
    [ -n "${!KAFKA_CFG_*}$ALLOW_PLAINTEXT_LISTENER$KAFKA_KRAFT_CLUSTER_ID$KAFKA_CLUSTER_ID" ] || [ -e "$BITNAMI_MOUNTED/server.properties" ]
}

# Prints the names of the variables for users that are set.
user_variables() {
    set_variables KAFKA_CLIENT_{USERS,PASSWORDS} KAFKA_{BROKER,INTER_BROKER,CONTROLLER}_{USER,PASSWORD}
}

# Prints the path of the JAAS file in KAFKA_OPTS if it has logins for the listeners, and not only for ZooKeeper or the tools.
server_jaas_file() {
    ! has_server_login "$(jaas_file)" || jaas_file
}

# Prints the names of the variables for TLS that are set.
tls_variables() {
    set_variables KAFKA_CERTIFICATE_PASSWORD "${!KAFKA_TLS_@}"
}

# Prints the names of the variables for stores in Apache's and Confluent's images that are set.
store_variables() {
    set_variables KAFKA_SSL_{KEY,TRUST}STORE_FILENAME KAFKA_SSL_{KEYSTORE,TRUSTSTORE,KEY}_CREDENTIALS
}

# Prints the names of all variables that are set, and that only this file reads.
bitnami_variables() {
    user_variables
    tls_variables
    set_variables KAFKA_{LOGS_DIRS,SEGMENT_BYTES,MAX_MESSAGE_BYTES,CLIENT_LISTENER_NAME,CLIENT_SASL_MECHANISM} \
        KAFKA_{NODE_ID,BROKER_ID,CONTROLLER_QUORUM_VOTERS}_COMMAND
}

# That image copies the user's files to its own folder, so settings may name them there. A read-only root has no room for the links.
link_mounted_files() {
    local file own
    for file in "$BITNAMI_MOUNTED"/*; do
        own=$BITNAMI_OWN/${file##*/}
        if [[ -e $file && $file != */server.properties ]] && { [ ! -e "$own" ] || is_sample "$own"; }; then
            ln -sfn "$file" "$own" 2>/dev/null || :
        fi
    done
}

# Adds the settings that have other names there, or whose value a command prints.
add_aliases() {
    local pair variable value
    for pair in KAFKA_LOGS_DIRS:log.dirs KAFKA_SEGMENT_BYTES:log.segment.bytes KAFKA_MAX_MESSAGE_BYTES:message.max.bytes \
        KAFKA_NODE_ID_COMMAND:node.id {KAFKA_,}BROKER_ID_COMMAND:broker.id \
        KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND:controller.quorum.voters; do
        variable=${pair%:*} && value=${!variable}
        [ -n "$value" ] || continue
        if [[ $variable == *_COMMAND && -z $(value_from_variables "${pair#*:}") ]]; then
            value=$(bash -c "$value") && [ -n "$value" ] || fail "The command in $variable fails, or prints nothing"
        fi
        add_for_variable "$variable" "${pair#*:}" "$value"
    done
}

# Prints the path of a file in one of the two folders for certificates.
certificate_file() {
    local file
    for file in {"$BITNAMI_MOUNTED","$BITNAMI_OWN"}/certs/"$1"; do
        [ ! -e "$file" ] || { echo "$file" && return; }
    done
}

# Adds a setting for the node, and for the tools.
add_for_both() {
    add_default "$@"
    CLIENT_LINES+=("$(property_line "$1" "$2")")
}

# The node notices a renewal only in a store, so this makes a folder of links that is one. Usage: add_pem_store CERTIFICATES KEY
add_pem_store() {
    local file folder
    for file in "$1" "${2:-${1%.pem}.key}"; do
        [ -f "$file" ] && [ -r "$file" ] || fail "user $UID cannot read $file"
    done
    for folder in "${PLACES[@]%/*}"; do
        folder+=/dohle-$UID-keystore
        if { mkdir -p "$folder" && [ -O "$folder" ] && ln -sf "$1" "$folder/tls.crt" && ln -sf "$2" "$folder/tls.key"; } 2>/dev/null; then
            add_for_both ssl.keystore.type PEM
            add_for_both ssl.keystore.location "$folder"
            return
        fi
    done
    fail "user $UID can write to none of ${PLACES[*]%/*}: mount an empty folder at /tmp"
}

# Adds the key and trust stores in the folder `certs`, and the demand for client certificates. Usage: add_stores BASE_FILE
add_stores() {
    local type=${KAFKA_TLS_TYPE:-JKS} keys trusted variable name
    if [[ $(listener_protocols) != *SSL* ]]; then
        name_unused "no listener has the protocol SSL or SASL_SSL" "$(tls_variables)" "$(store_variables)" "$(certificate_file '')"
        return
    fi
    type=${type^^}
    [[ $type == JKS || $type == PEM ]] || fail "KAFKA_TLS_TYPE is $KAFKA_TLS_TYPE, but must be JKS or PEM. JKS also reads PKCS12"
    keys=$(certificate_file "kafka.keystore.${type,,}")
    trusted=${KAFKA_TLS_TRUSTSTORE_FILE:-$(certificate_file "kafka.truststore.${type,,}")}
    if [[ -z $keys && -n $KAFKA_TLS_TYPE$KAFKA_CERTIFICATE_PASSWORD$(certificate_file '') && ${!SETTINGS[*]} != *ssl.keystore.@(location|key)* ]]; then
        fail "A listener has TLS, but $BITNAMI_MOUNTED/certs has no kafka.keystore.${type,,}: mount it there, correct KAFKA_TLS_TYPE," \
            "or set KAFKA_CFG_SSL_KEYSTORE_LOCATION"
    fi
    if [ "$type" = JKS ]; then
        [[ -z $keys || -n ${SETTINGS[ssl.keystore.key]} ]] || add_for_both ssl.keystore.location "$keys"
    elif [[ -n $keys && -z ${SETTINGS[ssl.keystore.location]}${SETTINGS[ssl.keystore.key]} ]]; then
        add_pem_store "$keys" "$(certificate_file kafka.keystore.key)"
    fi
    if [[ -n $trusted && -z ${SETTINGS[ssl.truststore.certificates]} ]]; then
        [ -n "${SETTINGS[ssl.truststore.location]}" ] || add_for_both ssl.truststore.type "$type"
        add_for_both ssl.truststore.location "$trusted"
    fi
    if [ -n "$KAFKA_CERTIFICATE_PASSWORD" ]; then
        add_for_both ssl.key.password "$KAFKA_CERTIFICATE_PASSWORD"
        for name in ssl.{key,trust}store.password; do
            [ "$type" = PEM ] || add_for_both "$name" "$KAFKA_CERTIFICATE_PASSWORD"
        done
    fi
    if [ -n "$KAFKA_TLS_CLIENT_AUTH" ]; then
        add_for_variable KAFKA_TLS_CLIENT_AUTH ssl.client.auth "$KAFKA_TLS_CLIENT_AUTH"
    # That image demands certificates of clients unless it is told otherwise, or has a settings file of the user.
    elif [ -n "$keys" ] && { [ -z "$1" ] || began_as_sample "$1"; }; then
        add_default ssl.client.auth required
    fi
    for variable in $(tls_variables); do
        [[ $variable =~ ^KAFKA_TLS_(.+)_CLIENT_AUTH$ ]] || continue
        name=${BASH_REMATCH[1]}
        if listener_protocols | grep -qE "^$name:(SASL_)?SSL$"; then
            add_for_variable "$variable" "listener.name.${name,,}.ssl.client.auth" "${!variable}"
        else
            say "$variable has no effect: there is no listener $name with the protocol SSL or SASL_SSL"
        fi
    done
}

listener_lines() {
    properties_of "$1" | grep -E '^(advertised\.)?listeners='
}

# Whether the user has named the listeners, and with them their protocols. Usage: has_chosen_listeners SETTINGS_FILE
has_chosen_listeners() {
    local lines
    [ -z "$(value_from_variables listeners)$(value_from_variables advertised.listeners)" ] || return 0
    [ -n "$1" ] && lines=$(listener_lines "$1") || return 1
    ! began_as_sample "$1" || [ "$lines" != "$(listener_lines "$SAMPLE")" ]
}

# Prints the variables and properties that are only of use to a listener for clients with SASL.
client_logins() {
    local name controllers
    controllers=,$(upper "${SETTINGS[controller.listener.names]}"),
    set_variables KAFKA_CLIENT_{USERS,PASSWORDS}
    for name in "${!SETTINGS[@]}"; do
        [[ -n ${SETTINGS[$name]} && $name =~ ^listener\.name\.([^.]+)\..*sasl\.jaas\.config$ ]] || continue
        [[ $controllers == *,"${BASH_REMATCH[1]^^}",* ]] || echo "$name"
    done
}

# Prints the variables, files and properties that are only of use to a listener with SASL or TLS.
credentials() {
    local name
    user_variables
    server_jaas_file
    set_variables KAFKA_CERTIFICATE_PASSWORD KAFKA_SSL_KEYSTORE_FILENAME KAFKA_{,CFG_}SSL_KEYSTORE_{LOCATION,KEY}
    for name in "${!KAFKA_TLS_@}" KAFKA_{,CFG_}SSL_CLIENT_AUTH; do
        [[ $name != *CLIENT_AUTH || ${!name,,} != required ]] || echo "$name"
    done
    certificate_file kafka.keystore.jks
    certificate_file kafka.keystore.pem
    client_logins
    for name in ssl.keystore.{location,key}; do
        [[ -z ${SETTINGS[$name]} || -n $(value_from_variables "$name") ]] || echo "$name"
    done
}

# Ends the container if it would be open by accident. Published files set users and stores beside listeners that they declare as
# PLAINTEXT, and the other images start with them. Usage: check_plaintext HAS_CHOSEN_LISTENERS
check_plaintext() {
    # In the list form of a compose file, quotes become part of the value.
    local allowed=${ALLOW_PLAINTEXT_LISTENER//[\"\']/} secured unused
    [[ ${allowed,,} != @(yes|true|1) ]] || return 0
    secured=$(listener_protocols | sed -nE 's/:(SASL_|SSL).*//p')
    if [[ -z $secured && -n $allowed ]]; then
        fail "ALLOW_PLAINTEXT_LISTENER is $allowed, but no listener has SASL or TLS: give one such a protocol in" \
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, or set ALLOW_PLAINTEXT_LISTENER=yes"
    fi
    [[ -z $1 && ${SETTINGS[process.roles]} != controller ]] || return 0
    if [ -z "$secured" ]; then
        unused=$(credentials | awk '!seen[$0]++')
    elif [ "$secured" = "$(upper "${SETTINGS[controller.listener.names]%%,*}")" ]; then
        unused=$(client_logins)
    fi
    [ -z "$unused" ] || fail "The default listener is open to everybody, and would not use ${unused//$'\n'/, }: name a listener with" \
        "SASL or TLS in KAFKA_LISTENERS, or set ALLOW_PLAINTEXT_LISTENER=yes"
}

read_users() {
    # A file may have a line for each.
    IFS=$',; \r\n' read -r -d '' -a PASSWORDS <<<"${KAFKA_CLIENT_PASSWORDS:-$KAFKA_BROKER_PASSWORD}" || :
    IFS=$',; \r\n' read -r -d '' -a USERS <<<"${KAFKA_CLIENT_USERS:-${KAFKA_BROKER_USER:-${PASSWORDS[0]:+user}}}" || :
    if [ ${#USERS[@]} -ne ${#PASSWORDS[@]} ]; then
        fail "KAFKA_CLIENT_USERS has ${#USERS[@]} names, but KAFKA_CLIENT_PASSWORDS has ${#PASSWORDS[@]} passwords: set one for each user"
    fi
}

# Sets `account`, `password` and `own_mechanism` to those with which nodes log in. Usage: read_account INTER_BROKER|CONTROLLER
read_account() {
    local user=KAFKA_$1_USER secret=KAFKA_$1_PASSWORD default=user kind=${1,,}
    [ "$1" = INTER_BROKER ] || default=controller_user
    account=${!user:-$default} password=${!secret} own_mechanism=${SETTINGS[sasl.mechanism.${kind/_/.}.protocol]}
}

# Prints an option of a login module. Usage: jaas_option NAME VALUE
jaas_option() {
    local value=${2//\\/\\\\}
    printf ' %s="%s"' "$1" "${value//\"/\\\"}"
}

# Prints a login module. Usage: login_module MECHANISM OPTIONS
login_module() {
    local class=scram.ScramLoginModule
    [ "$1" != PLAIN ] || class=plain.PlainLoginModule
    echo "org.apache.kafka.common.security.$class required$2;"
}

# Adds the login modules of a listener that has none of its own. Usage: add_login_modules LISTENER [INTER_BROKER|CONTROLLER]
add_login_modules() {
    local prefix=listener.name.${1,,} account='' password='' own_mechanism='' mechanisms mechanism name options index
    [ -z "$2" ] || read_account "$2"
    [[ $2 != CONTROLLER || -z $own_mechanism ]] || add_default "$prefix.sasl.enabled.mechanisms" "$own_mechanism"
    mechanisms=${SETTINGS[$prefix.sasl.enabled.mechanisms]:-${SETTINGS[sasl.enabled.mechanisms]}}
    for mechanism in ${mechanisms//,/ }; do
        name=$prefix.${mechanism,,}.sasl.jaas.config options=''
        [[ $mechanism != PLAIN || -z ${SETTINGS[$name]} ]] || say "At the listener $1, the users for PLAIN are those of $name alone"
        [[ $mechanism == @(PLAIN|SCRAM-*) && -z ${SETTINGS[$name]} ]] || continue
        if [ "$mechanism" = "$own_mechanism" ]; then
            [ -n "$password" ] || fail "Nodes log in at the listener $1, and there is no default password: set KAFKA_$2_PASSWORD"
            options=$(jaas_option username "$account")$(jaas_option password "$password")
        fi
        if [ "$mechanism" = PLAIN ]; then
            [ -z "$password" ] || options+=$(jaas_option "user_$account" "$password")
            for index in "${!USERS[@]}"; do
                if [[ -n $password && $2 != CONTROLLER && ${USERS[index]} == "$account" ]]; then
                    [ "${PASSWORDS[index]}" = "$password" ] || say "At the listener $1, $account has the password in KAFKA_$2_PASSWORD"
                elif [ "$2" != CONTROLLER ]; then
                    options+=$(jaas_option "user_${USERS[index]}" "${PASSWORDS[index]}")
                fi
            done
        fi
        add "$name" "$(login_module "$mechanism" "$options")"
    done
}

# Lets the tools log in as the first user, with the strongest mechanism. Usage: add_client_login PROTOCOL
add_client_login() {
    local mechanism
    for mechanism in $KAFKA_CLIENT_SASL_MECHANISM SCRAM-SHA-512 SCRAM-SHA-256 PLAIN; do
        [[ ${SETTINGS[sasl.enabled.mechanisms]} != *"$mechanism"* ]] || break
    done
    CLIENT_LINES+=("security.protocol=$1" "sasl.mechanism=$mechanism" "$(property_line sasl.jaas.config \
        "$(login_module "$mechanism" "$(jaas_option username "${USERS[0]}")$(jaas_option password "${PASSWORDS[0]}")")")")
}

# Adds the users in variables to each listener with SASL. `format` stores those for SCRAM.
add_users() {
    local entry listener role has_file=''
    [[ $KAFKA_OPTS != *java.security.auth.login.config* ]] || has_file=yes
    if [[ $(listener_protocols) != *:SASL_* ]]; then
        [ "${SETTINGS[process.roles]}" != controller ] || return 0
        name_unused "no listener has the protocol SASL_PLAINTEXT or SASL_SSL, so clients need no password" "$(user_variables)" \
            "$(server_jaas_file)"
        return
    fi
    if [ -z "$(user_variables)" ]; then
        is_for_bitnami || return 0
        [[ -n $has_file || ${!SETTINGS[*]} == *sasl.jaas.config* ]] ||
            say "There are no default users: set KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS"
        [[ -z $has_file || ${!SETTINGS[*]} == *sasl.enabled.mechanisms* ]] || add sasl.enabled.mechanisms "$(mechanisms_of_jaas_file)"
        return
    fi
    read_users
    add_default sasl.enabled.mechanisms "$([ -n "$has_file" ] && mechanisms_of_jaas_file || echo PLAIN,SCRAM-SHA-256,SCRAM-SHA-512)"
    [ -z "$has_file" ] || say "The JAAS file has the users for PLAIN and the accounts of the nodes. Variables only add users for SCRAM"
    for entry in $(listener_protocols); do
        [[ $entry == *:SASL_* ]] || continue
        listener=${entry%:*} role=''
        [ "$listener" != "$(upper "${SETTINGS[inter.broker.listener.name]:-${SETTINGS[security.inter.broker.protocol]}}")" ] || role=INTER_BROKER
        [[ ,$(upper "${SETTINGS[controller.listener.names]}"), != *,"$listener",* ]] || role=CONTROLLER
        [ -n "$has_file" ] || add_login_modules "$listener" "$role"
        [[ $listener != "${KAFKA_CLIENT_LISTENER_NAME:-CLIENT}" || ${#USERS[@]} -eq 0 ]] || add_client_login "${entry#*:}"
    done
}

# Prints the mechanisms for which the JAAS file has a module.
mechanisms_of_jaas_file() {
    local text mechanisms=''
    # The node reports a file that it cannot read.
    text=$(text_of "$(jaas_file)" 2>/dev/null)
    [[ $text != *PlainLoginModule* ]] || mechanisms=,PLAIN
    [[ $text != *ScramLoginModule* ]] || mechanisms+=,SCRAM-SHA-256,SCRAM-SHA-512
    # Beside others, the module may be there for ZooKeeper.
    [[ $text != *Krb5LoginModule* || -n $mechanisms ]] || mechanisms=GSSAPI
    echo "${mechanisms#,}"
}

# Prints a value of `--add-scram` for each user and mechanism, a line for each.
scram_credentials() {
    local -A credentials
    local enabled='' name mechanism index role account password own_mechanism
    [[ -n $(user_variables) && ( $(listener_protocols) == *:SASL_* || ${SETTINGS[process.roles]} == controller ) ]] || return 0
    read_users
    for name in "${!SETTINGS[@]}"; do
        [[ $name != *sasl.enabled.mechanisms ]] || enabled+=${SETTINGS[$name]}
    done
    for mechanism in SCRAM-SHA-256 SCRAM-SHA-512; do
        # A node that is only a controller does not know the mechanisms of the brokers.
        [[ $enabled == *"$mechanism"* || -z ${SETTINGS[sasl.enabled.mechanisms]} ]] || continue
        for index in "${!USERS[@]}"; do
            name="$mechanism=[name=${USERS[index]}"
            credentials[$name]=${PASSWORDS[index]}
        done
    done
    for role in INTER_BROKER CONTROLLER; do
        read_account "$role"
        [[ $own_mechanism == SCRAM-* && -n $password ]] || continue
        [[ $password != *,* ]] || fail "A password for SCRAM cannot have a comma: change KAFKA_${role}_PASSWORD"
        name="$own_mechanism=[name=$account"
        [ "${credentials[$name]:-$password}" = "$password" ] || say "With $own_mechanism, $account has the password in KAFKA_${role}_PASSWORD"
        credentials[$name]=$password
    done
    for name in "${!credentials[@]}"; do
        [[ ${credentials[$name]} != @(\"*|*\") ]] ||
            say "With ${name%%=*}, the quotes at the ends of the password of ${name#*name=} are not part of it"
        echo "$name,password=${credentials[$name]}]"
    done
}

# Writes the files with which the tools of that image reach the node, unless they are the user's.
write_client_files() {
    local file
    [ ${#CLIENT_LINES[@]} -gt 0 ] || return 0
    for file in "$BITNAMI_OWN"/{producer,consumer}.properties; do
        [ ! -e "$file" ] || is_sample "$file" || is_generated "$file" || continue
        # They contain passwords.
        (umask 077 && rm -f "$file" && printf '%s\n' "$(byte_order_mark_for "${CLIENT_LINES[@]}")$MARK" \
            bootstrap.servers=localhost:9092 "${CLIENT_LINES[@]}" >"$file") 2>/dev/null ||
            say "user $UID cannot write $file, so it lacks the settings for TLS and SASL"
    done
}

# Runs the user's scripts before the first start of a node, and names those that do not run. Usage: run_init_scripts IS_FIRST_START
run_init_scripts() {
    local file
    for file in "$INIT_SCRIPTS"/*; do
        if [ ! -e "$file" ]; then
            continue
        elif ! is_for_bitnami; then
            say "$file is not run without the variables of Bitnami's image: call it from the command of the container"
        elif [[ ! -f $file || $file != *.sh ]]; then
            say "$file is not run: only files that end in .sh are"
        elif [ -z "$1" ]; then
            say "$file is not run: the node has data already"
        else
            say "Running $file"
            if [ -x "$file" ] && ! grep -q $'\r$' "$file"; then
                "$file"
            else
                # As an argument, the passwords in the script would show in the list of processes.
                bash -c '. /dev/fd/3' "$file" 3< <(text_of "$file")
            fi || fail "$file has failed, so the node does not start"
        fi
    done
}
