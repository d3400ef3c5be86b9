/* Generated SBE (Simple Binary Encoding) message codecs.*/
/**
 * null
 */
package sbe;
