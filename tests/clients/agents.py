"""Starts an agent: a client of the example `tally` in one language, which takes orders as lines.

An agent answers each line with one line. After an error, that is the name of the exception.

    connect MEMBERS OPTION...  ok
    add KEY AMOUNT             the count; "-" is no key, and the receipt is for recipient 1
    wait                       the count, for the `add` that has timed out
    count, key-wait            the answers to these queries
    report                     the amount of the next receipt, and the cursor
    subscribe AFTER            ok
    event                      the amount, topic and place of the next event
    copy TABLE                 the number of rows, and the place
    flood COUNT                how many answers, receipts and events it got for the amounts from 1
                               on, each with a key; it checks their order
    abort-calls                how a command, a query and the waits for a report and an event have
                               ended, which ran while it closed the connection
    pipeline COUNT             ok, after so many commands; in Java, the bytes allocated meanwhile
    round-trips COUNT          their median, in nanoseconds
    close                      ok
"""

import os
import select
import subprocess
import sys
from pathlib import Path

from lab import BIN, MEMBERS, ROOT

LANGUAGES = ["rust", "cpp", "java", "python"]
BUILT = ROOT / "target/clients"
JAR = ROOT / "target/java-client/coracle-client-0.1.0.jar"
JAVA = Path(os.environ["JAVA_17"]) / "java"
# What a program of Aeron needs.
AERON = {
    "CLASSPATH": f"{os.environ['JAR_OF_AERON']}:{BUILT}",
    "JDK_JAVA_OPTIONS": "--add-opens java.base/jdk.internal.misc=ALL-UNNAMED"
    " --add-opens java.base/java.util.zip=ALL-UNNAMED",
}


def command_of(language: str, is_checked: bool) -> list[str | Path]:
    java: list[str | Path] = [JAVA, "-Xcheck:jni"] if is_checked else [JAVA]
    commands: dict[str, list[str | Path]] = {
        "rust": [BIN / "client-agent"],
        "cpp": [BUILT / ("agent-checked" if is_checked else "agent")],
        "java": [*java, "-cp", f"{JAR}:{BUILT}", "coracle.client.Agent"],
        "python": [sys.executable, Path(__file__).with_name("agent.py")],
        "aeron": ["env", *map("=".join, AERON.items()), JAVA, "AeronAgent"],
    }
    return commands[language]


class Agent:
    """With `is_checked`, C++ runs under AddressSanitizer, and Java checks each use of JNI."""

    def __init__(self, language: str, is_checked: bool = True) -> None:
        pipe = subprocess.PIPE
        command = command_of(language, is_checked)
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0)
        assert self.process.stdin and self.process.stdout
        self.input, self.output = self.process.stdin, self.process.stdout

    def __call__(self, line: str) -> str:
        self.tell(line)
        return self.answer()

    def connect(self, *options: str) -> str:
        return self(" ".join(["connect", MEMBERS, *options]))

    def tell(self, line: str) -> None:
        self.input.write(f"{line}\n".encode())

    def answer(self, seconds: float = 300) -> str:
        assert select.select([self.output], [], [], seconds)[0], "the agent does not answer"
        return self.output.readline().decode().strip()

    def finish(self) -> None:
        """A leak ends the sanitizer with an error, and the JVM prints its warnings."""
        try:
            assert self.process.communicate(timeout=60)[0] == b""
            assert self.process.returncode == 0
        finally:
            self.process.kill()
