// The text that the tests put into every name and record.

/** The attribute that {@link MARKUP} leaves in a page that fails to escape it. */
export const INJECTED = 'data-injected'

/**
 * It breaks out of text, of attributes with either kind of quotes, of a title and of a text area. The entity shows text that is
 * unescaped twice, and the rest a command that is not quoted and an address that is not encoded.
 */
export const MARKUP = `</title></textarea>"' ${INJECTED} <img src=x ${INJECTED} onerror=alert(1)>&amp;$(false)/../%2F?#`

/**
 * A name with markup, which its label tells apart from all others.
 * @param {string} label
 */
export function marked (label) {
  return `${label}${MARKUP}`
}
