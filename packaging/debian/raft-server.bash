# Bash completion. The installed server generates it, so packaging needs no binary that runs on the build host.
eval "$(raft-server completions bash)"
