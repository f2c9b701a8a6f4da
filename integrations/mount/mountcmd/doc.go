// Package mountcmd implements 'btrlog mount'. The build tag nomount leaves only a command that
// refuses.
package mountcmd
