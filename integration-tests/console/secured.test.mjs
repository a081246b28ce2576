// The console within a node of Dohle whose listener asks for a login.

import { ADMINISTRATOR, Cluster } from './cluster.mjs'
import { fill } from './contents.mjs'
import { cleanUpAfterTests, variable } from './environment.mjs'
import { addReader, testLogins } from './logins.mjs'

const cluster = new Cluster(ADMINISTRATOR)
await fill(cluster)
await addReader(cluster)

cleanUpAfterTests()
testLogins(cluster, variable('CONSOLE_URL'))
