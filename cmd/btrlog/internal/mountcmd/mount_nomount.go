//go:build nomount || !linux

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

func mountCommand() *cobra.Command {
	return &cobra.Command{
		Use: "mount", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("this program cannot mount; that needs Linux and a build without the tag nomount")
		},
	}
}
