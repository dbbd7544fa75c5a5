// Package labtest is the acceptance test suite. It starts labs with the real binaries, runs user
// commands, injects failures, and checks the output and the kernel's state. It contains only tests,
// which run only on request: run "make lab-test" as root, or
//
//	go test -tags lab -count=1 ./agent/lab/labtest
//
// Set SKEIN_BIN if the binaries are not in bin.
package labtest
