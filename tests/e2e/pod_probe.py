"""Runs inside the sandbox that imitates the pod: starts its command and prints HTTP statuses.

Arguments: the readiness probe's URL, a file with an OTLP request, and the command.
"""

import json
import subprocess
import sys
import threading
from pathlib import Path

import httpx


def main(probe_url, request_file, *command):
    body = Path(request_file).read_bytes()
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as stack:
        try:
            for line in stack.stderr:
                sys.stderr.write(line)
                if '"ready"' in line:
                    break
            threading.Thread(target=sys.stderr.writelines, args=[stack.stderr]).start()
            add_token = [command[0], "token", "add", "anna", "--read", "--write"]
            added = subprocess.check_output(add_token, text=True)
            token = next(word for word in added.split() if word.startswith("zs_"))
            headers = {"Content-Type": "application/x-protobuf"}
            with httpx.Client(headers=headers, timeout=60) as client:
                responses = {
                    "probe": client.get(probe_url),
                    "export": client.post(
                        "http://127.0.0.1:4318/v1/traces", content=body
                    ),
                }
                client.headers["Authorization"] = f"Bearer {token}"
                ui = "http://127.0.0.1:16686"
                responses["import"] = client.post(f"{ui}/api/zs/import", content=body)
                responses["query"] = client.get(f"{ui}/api/traces/{1:032x}")
        finally:
            stack.terminate()
            stack.wait()
    statuses = {name: response.status_code for name, response in responses.items()}
    sys.stdout.write(json.dumps(statuses | {"exit": stack.returncode}))


if __name__ == "__main__":
    main(*sys.argv[1:])
