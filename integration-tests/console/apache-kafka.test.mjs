// `dohle console` for an Apache Kafka.

import { testChanges } from './changes.mjs'
import { Cluster } from './cluster.mjs'
import { fill } from './contents.mjs'
import { cleanUpAfterTests } from './environment.mjs'
import { testMissingExplanations } from './explanations.mjs'
import { testPages } from './pages.mjs'
import { testRecords } from './records.mjs'

const cluster = new Cluster()
await fill(cluster)
const url = await cluster.startConsole()

cleanUpAfterTests()
testPages(url, async (viewer, kind) => {
  if (['', 'brokers/*', 'topics', 'topics/*', 'groups', 'transactions/*', 'clients'].includes(kind)) await viewer.audit()
})
testMissingExplanations(cluster, url)
testRecords(cluster, url)
testChanges(cluster, url, { isAudited: false })
