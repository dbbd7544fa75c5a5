package consensus

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/pprof"
	"testing"
	"time"
)

// TestMain fails if the tests leak goroutines. synctest already checks each test that runs in a
// bubble.
func TestMain(m *testing.M) {
	if work := os.Getenv(powerWork); work != "" {
		powerWorkloads[work](os.Getenv(powerDir))
		os.Exit(0)
	}
	before := runtime.NumGoroutine()
	code := m.Run()
	if f := flag.Lookup("test.fuzz"); f != nil && f.Value.String() != "" {
		os.Exit(code) // the fuzzer leaves a goroutine that waits for signals
	}
	for start := time.Now(); runtime.NumGoroutine() > before; runtime.Gosched() {
		if time.Since(start) > 10*time.Second {
			fmt.Fprintf(os.Stderr, "goroutine leak: %d running, %d before the tests:\n", runtime.NumGoroutine(), before)
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 1)
			os.Exit(1)
		}
	}
	os.Exit(code)
}
