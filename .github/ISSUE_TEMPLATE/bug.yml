name: Bug report
description: Something does not work as the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Do not report a vulnerability here. Use "Report a vulnerability" on the Security tab instead.

        If you think that a record was lost, keep the nodes' directories and the bucket as they are.
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: Say what you did, what you expected, and what you saw. Paste commands and errors in full.
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Version
      description: Paste the output of `btrlog version`. For a library, name its language and version too.
      render: text
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Debug bundle
      description: |
        Run `btrlog debug bundle --nodes ADDRESS`, and attach the file that it writes.
        The bundle holds no records, keys or passwords. It does hold the names of logs, tenants and hosts, so look
        through it first. If the problem involves no cluster, say so.
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: Name the operating system, the object store, and the database or program on top.
