// Sends 100 payments at once on a WebSocket, and sees them in the feed: npm start URL
import { once } from "node:events";
import { EventSource } from "eventsource";
import WebSocket from "ws";

const url: string = process.argv[2] ?? "http://localhost:8080";
const ids: number[] = Array.from({ length: 100 }, (_, index) => 1000 + index);

// After a lost connection, an EventSource continues by itself, without a gap or a duplicate.
const feed = new EventSource(`${url}/feed?after=oldest`);
const unseen = new Set<number>(ids);
feed.onmessage = (message: MessageEvent<string>): void => {
  const event: { entries?: { id: number }[] } = JSON.parse(message.data);
  if (event.entries?.some(({ id }) => unseen.delete(id) && unseen.size === 0)) {
    console.log("the feed has all payments");
    feed.close();
  }
};

const socket = new WebSocket(`${url}/socket`);
await once(socket, "open");
for (const id of ids) {
  const command = { op: "transfer", id, payment: { from: 0, to: 3, amount: 1 } };
  socket.send(`${id} request invoice-${id}\n${JSON.stringify(command)}`);
}
socket.on("message", (message: Buffer): void => {
  const [line, body] = message.toString().split("\n");
  const [id, status] = line.split(" ");
  if (status !== "200" || JSON.parse(body).is !== "done") throw new Error(`${id}: ${body}`);
  if (Number(id) === ids.at(-1)) socket.close();
});
