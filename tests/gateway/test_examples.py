"""The examples in other languages."""

import shutil
import sys

from lab import BIN, MEMBERS, PORTS, ROOT, Lab, http, run, until
from selenium import webdriver
from test_calls import bearer, write_tokens


def test_each_example_pays_once_however_often_it_runs(lab: Lab) -> None:
    lab.cluster("payments")
    url = lab.gateway()
    for _ in range(2):
        assert '"balance":100,' in run(ROOT / "examples/curl/pay.sh", url)
        assert "done" in run("go", "run", ".", url, cwd=ROOT / "examples/go")
        assert "has all payments" in run(
            "npm", "start", url, cwd=ROOT / "target/gateway/typescript"
        )
    flags = ["-Wall", "-Wextra", "-Werror", "-Icrates/c/include", "-o", lab.path / "feed"]
    run("cc", *flags, "examples/c/feed.c", BIN / "libcoracle_client.so", cwd=ROOT)
    lines = run(lab.path / "feed", MEMBERS).splitlines()
    assert [int(line.split("-")[0]) for line in lines] == list(range(1, 104))


def test_the_page_shows_the_book_live_and_names_as_text(lab: Lab) -> None:
    port, names = next(PORTS), ["ann", "<b>bob</b>"]
    lab.start(
        "web", sys.executable, "-m", "http.server", port, "-b127.0.0.1", "-d", ROOT / "examples/web"
    )
    lab.cluster("market")
    write_tokens(lab, *names)
    url = lab.gateway("--token-file=tokens", f"--origins=http://localhost:{port}")
    options = webdriver.ChromeOptions()
    options.arguments.extend(
        ["--headless", "--no-sandbox", "--no-proxy-server", "--window-size=900,750"]
    )
    options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost")
    with webdriver.Chrome(
        options, webdriver.ChromeService(shutil.which("chromedriver") or "missing")
    ) as page:

        def shows(text: str) -> None:
            until(lambda: text in page.find_element("tag name", "body").text, 20)

        page.get(f"http://localhost:{port}/book.html#gateway={url}&token={'ann' * 9}")
        shows("Live: 0 orders")
        for price in range(94, 106):
            order = {"buys": price < 100, "price": price, "quantity": 10 + price * 7 % 40}
            http.post(f"{url}/request", json=order, headers=bearer(names[price % 2]))
        shows("Live: 12 orders")
        lab.kill("gateway")
        shows("No connection")
        lab.start("gateway")
        shows("Live")
        page.find_element("tag name", "button").click()
        shows("13 orders, 10 traded")
        shows("<b>bob</b>")
        page.save_screenshot(str(ROOT / "target/gateway/book.png"))
