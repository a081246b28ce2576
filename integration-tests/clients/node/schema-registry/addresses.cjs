// Jest runs this before each of Confluent's test files, which would otherwise use port 8081.

const path = require("node:path");

const { clientConfig } = require(path.join(expect.getState().testPath, "../../test/test-constants.js"));
clientConfig.baseURLs = [process.env.SCHEMA_REGISTRY_URL];
// Other tests keep the machine busy.
clientConfig.createAxiosDefaults.timeout = 60_000;
