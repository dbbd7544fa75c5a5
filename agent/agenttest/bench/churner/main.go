// Command churner is the container process of the benchmark of conversions. It rewrites every 100th file in
// /data, again and again, and stores the time in /data/heartbeat. When it starts, it prints a line such as
//
//	stopped for 1500 ms
//
// It exits at once on SIGTERM.
package main

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

const (
	heartbeatInterval = 10 * time.Millisecond
	// cycle is the time in which each of the changing files is rewritten once. It is shorter than a pass of
	// a conversion, so the last pass finds all of them changed.
	cycle = 2 * time.Second
)

func main() {
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	failed := make(chan error, 2)
	go func() { failed <- beat() }()
	go func() { failed <- churn() }()

	select {
	case <-terminated:
	case err := <-failed:
		fmt.Fprintln(os.Stderr, "churner:", err)
		os.Exit(1)
	}
}

func beat() error {
	file, err := os.OpenFile("/data/heartbeat", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	stored := make([]byte, 8)
	if _, err := file.ReadAt(stored, 0); err == nil {
		last := time.UnixMilli(int64(binary.LittleEndian.Uint64(stored)))
		fmt.Printf("stopped for %d ms\n", time.Since(last).Milliseconds())
	}

	for {
		binary.LittleEndian.PutUint64(stored, uint64(time.Now().UnixMilli()))
		if _, err := file.WriteAt(stored, 0); err != nil {
			return err
		}
		time.Sleep(heartbeatInterval)
	}
}

func churn() error {
	names, err := filepath.Glob("/data/*/*99")
	if err != nil || len(names) == 0 {
		return fmt.Errorf("found %d files to change: %w", len(names), err)
	}

	for i := 0; ; i++ {
		if err := rewrite(names[i%len(names)]); err != nil {
			return err
		}
		time.Sleep(cycle / time.Duration(len(names)))
	}
}

// rewrite overwrites a file in place, as a database does.
func rewrite(name string) error {
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}

	data := make([]byte, info.Size())
	_, _ = rand.Read(data) // never fails
	_, err = file.WriteAt(data, 0)
	return err
}
