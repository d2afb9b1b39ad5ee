// The type and the metadata of a version in base64, which carries any bytes back to the node. This file does not touch the document.

import { packed } from './address.js';

const ofText = (text) => packed(new TextEncoder().encode(text));

/** Returns the attributes of a version, as members of a value in the exact form. */
export const of = (version) => ({
  content_type_base64: version.content_type_base64 ?? ofText(version.content_type),
  meta_base64: version.meta_base64 ?? Object.entries(version.meta).map((pair) => pair.map(ofText)),
});

/** Returns the attributes of all versions. Where they differ, the newest decides, which comes first. */
export function merged(versions) {
  const all = versions.map(of);
  return {
    content_type_base64: all.map((one) => one.content_type_base64).find(Boolean) ?? '',
    meta_base64: [...new Map(all.reverse().flatMap((one) => one.meta_base64))],
  };
}
