// Plays one scenario with @platformatic/kafka: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...].
// integration-tests/README.md describes the output.

import { main } from '../play.mjs'
import { administer } from './administering.mjs'
import { consumeManual, hello } from './consuming.mjs'
import { groupMember } from './group-member.mjs'
import { largeRecords, payloads } from './payloads.mjs'
import {
  inFlight, partitioning, produceAsTold, produceCallbacks, produceIdempotent, produceUntilTold
} from './producing.mjs'
import { consumeOwnOffsets, seek } from './seeking.mjs'
import { topics } from './topics.mjs'
import { transactions } from './transactions.mjs'

await main({
  hello,
  'produce-callbacks': produceCallbacks,
  'produce-idempotent': produceIdempotent,
  'produce-until-told': produceUntilTold,
  'produce-as-told': produceAsTold,
  'in-flight': inFlight,
  partitioning,
  payloads,
  'large-records': largeRecords,
  'consume-manual': consumeManual,
  'consume-own-offsets': consumeOwnOffsets,
  seek,
  'group-member': groupMember,
  topics,
  admin: administer,
  transactions
})
