// Command man prints the skein man page for distribution packages.
package main

import (
	"fmt"
	"os"

	"github.com/skein-dev/skein/cli"
)

func main() {
	page, err := cli.Man()
	if err == nil {
		_, err = fmt.Print(page)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "man:", err)
		os.Exit(1)
	}
}
