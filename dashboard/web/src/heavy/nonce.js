/** The nonce of the page's Content-Security-Policy, which a style element needs. */
export const nonce = document.querySelector('script[nonce]').nonce;
