// Command mkimage writes the archive of the demo images to a file.
package main

import (
	"fmt"
	"os"

	"github.com/skein-dev/skein/runtime/image/demo/archive"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: mkimage PROGRAM ARCH OUT.tar.zst")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "mkimage:", err)
		os.Exit(1)
	}
}

func write(program, arch, out string) error {
	code, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	images, err := archive.Build(code, arch)
	if err != nil {
		return err
	}
	return os.WriteFile(out, images, 0o644)
}
