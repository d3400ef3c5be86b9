/** A client of a Coracle cluster. Begin with {@link coracle.client.Connection#connect}. */
package coracle.client;
