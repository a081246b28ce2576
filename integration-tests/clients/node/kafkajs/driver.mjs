// Plays one scenario with KafkaJS: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]. integration-tests/README.md
// describes the output.

import { main } from '../play.mjs'
import { administer } from './administering.mjs'
import { consumeAutomatic, consumeManual, hello } from './consuming.mjs'
import { groupMember } from './group-member.mjs'
import { largeRecords, payloads } from './payloads.mjs'
import { partitioning, produceAsTold, produceCallbacks, produceIdempotent, produceUntilTold } from './producing.mjs'
import { consumeOwnOffsets, pause, seek } from './seeking.mjs'
import { topics } from './topics.mjs'
import { transactions } from './transactions.mjs'

await main({
  hello,
  'produce-callbacks': produceCallbacks,
  'produce-idempotent': produceIdempotent,
  'produce-until-told': produceUntilTold,
  'produce-as-told': produceAsTold,
  partitioning,
  payloads,
  'large-records': largeRecords,
  'consume-automatic': consumeAutomatic,
  'consume-manual': consumeManual,
  'consume-own-offsets': consumeOwnOffsets,
  seek,
  pause,
  'group-member': groupMember,
  topics,
  admin: administer,
  transactions
})
