// Package gate tests each call that destroys data against all that can happen while it runs.
package gate
