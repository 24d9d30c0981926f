package main

import (
	"errors"
	"os"
	"time"
)

const syncInterval = 5 * time.Millisecond

// startSyncLoop overwrites and syncs one block at a fixed rate, which shows the stalls of the disk and of the machine. A
// latency counts from the time when its write was due, so a stall weighs as much as it does for a producer.
// The returned function ends the loop.
func startSyncLoop(folder string) func() (*latency, error) {
	if folder == "" {
		return func() (*latency, error) { return nil, nil }
	}
	times, stop, ended := newHistogram(), make(chan struct{}), make(chan error)
	go func() { ended <- syncUntil(stop, folder, &times) }()
	return func() (*latency, error) {
		close(stop)
		err := <-ended
		return times.latency(), err
	}
}

func syncUntil(stop <-chan struct{}, folder string, times *histogram) error {
	file, err := os.CreateTemp(folder, "sync-loop")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	block := make([]byte, 4096)
	for due := time.Now(); ; {
		select {
		case <-stop:
			return nil
		case <-time.After(time.Until(due)):
		}
		began := time.Now()
		_, err := file.WriteAt(block, 0)
		if err = errors.Join(err, file.Sync()); err != nil {
			return err
		}
		// One sync covers all the writes that were due, as in a group commit.
		for ; !due.After(began); due = due.Add(syncInterval) {
			times.add(time.Since(due))
		}
	}
}
