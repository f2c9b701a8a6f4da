# The installed binary prints its own script, so the two always match.
source <(btrlog completion bash)
