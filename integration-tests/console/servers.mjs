// Small web servers on loopback that stand in for a foreign site, a proxy and a schema registry.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { atEnd } from './environment.mjs'

/** @import { IncomingMessage, OutgoingHttpHeaders, RequestListener } from 'node:http' */

/**
 * Serves on a free port until the tests end, and returns the origin.
 * @param {RequestListener} listener
 */
export async function serve (listener) {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  atEnd(() => server.close().closeAllConnections())
  const address = server.address()
  assert(address && typeof address === 'object')
  return `http://127.0.0.1:${address.port}`
}

/**
 * Serves one page at every address.
 * @param {string} body
 * @param {OutgoingHttpHeaders} headers
 */
export function servePage (body, headers = {}) {
  const page = `<!doctype html><html lang="en"><title>Page</title><main><h1>Page</h1>${body}</main>`
  return serve((_, response) => response.writeHead(200, { 'content-type': 'text/html', ...headers }).end(page))
}

/**
 * Sends a request with any headers, also those that a browser would not let a script set. With a form, it is a POST.
 * @param {string | URL} url
 * @param {OutgoingHttpHeaders} headers
 * @param {Record<string, string>} [form]
 */
export async function send (url, headers, form) {
  const type = form && { 'content-type': 'application/x-www-form-urlencoded' }
  const sent = request(url, { method: form ? 'POST' : 'GET', headers: { ...type, ...headers }, agent: false })
  sent.end(form && new URLSearchParams(form).toString())
  const [response] = /** @type {[IncomingMessage]} */ (await once(sent, 'response'))
  return { status: response.statusCode, headers: response.headers, body: await text(response) }
}
