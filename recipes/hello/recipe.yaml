name: hello
description: An example. Each node lists its peers in /etc/hello.
vars:
  greeting: { type: text, default: hello, help: the first word of the file }
files:
  /etc/hello: { template: hello.j2, mode: "0644" }
cloud_init:
  final_message: "{{ vars.greeting }} from {{ node.name }}"
health:
  # The file must name this node and have more lines than there are nodes. The greeting must not become part of a command.
  command: >-
    grep -qF "from {{ node.name }} of {{ cluster }}" /etc/hello &&
    test "$(wc -l < /etc/hello)" -gt {{ nodes | length }}
test:
  cluster: { groups: { hello: { recipe: hello } } }
  edits:
    - vars: { greeting: welcome }
      verify: { on: hello-1, command: grep ^welcome /etc/hello }
  removed: { on: hello-1, command: test ! -e /etc/hello }
