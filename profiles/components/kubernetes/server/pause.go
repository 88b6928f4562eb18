package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/klog/v2"
)

// endsAfterPause makes a program with leader election exit when its machine was paused for longer than the
// renew deadline. client-go starts that deadline only when it wakes up, so the old leader would go on
// beside the new one for ten seconds. Nothing here touches the Lease.
func endsAfterPause(command *cobra.Command) *cobra.Command {
	run := command.RunE
	command.RunE = func(command *cobra.Command, args []string) error {
		elects, err := command.Flags().GetBool("leader-elect")
		deadline, second := command.Flags().GetDuration("leader-elect-renew-deadline")
		if err := errors.Join(err, second); err != nil {
			return err
		}
		if elects {
			go exitAfterPause(deadline)
		}
		return run(command, args)
	}
	return command
}

func exitAfterPause(limit time.Duration) {
	for last := time.Now(); ; {
		time.Sleep(100 * time.Millisecond)
		now := time.Now()
		// Only the wall clock counts the time of a suspend.
		if pause := max(now.Sub(last), now.Round(0).Sub(last)); pause > limit {
			klog.Exitf("the machine was paused for %v, so another one may lead by now", pause.Round(time.Second))
		}
		last = now
	}
}
