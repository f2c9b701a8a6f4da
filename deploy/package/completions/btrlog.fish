# The installed binary prints its own script, so the two always match.
btrlog completion fish | source
