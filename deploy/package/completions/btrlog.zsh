#compdef btrlog
# The installed binary prints its own script, which replaces this function.
source <(btrlog completion zsh) && _btrlog "$@"
