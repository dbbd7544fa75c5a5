// Command sleeper is the service of the benchmark chapters "one-server-*". It names its process "@"
// plus the time of its start in Unix milliseconds, and sleeps until it is terminated. The benchmark
// reads the name in /proc, so the service needs neither a host path nor a port.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)

	name := fmt.Sprintf("@%d", time.Now().UnixMilli())
	if err := os.WriteFile("/proc/self/comm", []byte(name), 0); err != nil {
		fmt.Fprintln(os.Stderr, "sleeper:", err)
		os.Exit(1)
	}
	<-stop
}
