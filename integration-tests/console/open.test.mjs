// The console within a node of Dohle that asks for no login.

import { testChanges } from './changes.mjs'
import { testChecks } from './checks.mjs'
import { Cluster } from './cluster.mjs'
import { fill } from './contents.mjs'
import { cleanUpAfterTests, variable } from './environment.mjs'
import { testExplanations } from './explanations.mjs'
import { testOrigins } from './origins.mjs'
import { testPages, testScripts } from './pages.mjs'
import { testFormats, testRecords } from './records.mjs'

const cluster = new Cluster()
const url = variable('CONSOLE_URL')
await fill(cluster)

cleanUpAfterTests()
testChecks()
testPages(url, viewer => viewer.auditAllLooks())
testScripts(cluster, url)
testRecords(cluster, url)
testFormats(cluster, url)
testChanges(cluster, url, { isAudited: true })
testExplanations(cluster, url)
testOrigins(cluster, url)
