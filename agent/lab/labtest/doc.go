// Package labtest is the acceptance test suite. It starts labs with the real binaries, runs user
// commands, injects failures, and checks the output and the kernel's state. The package contains
// only tests, and they do not run by default. Run "make lab-test" as root, or
//
//	go test -tags lab -count=1 ./agent/lab/labtest
//
// Set SKEIN_BIN if the binaries are not in bin.
package labtest
