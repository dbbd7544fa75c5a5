// Command copy stands in for the copy process that skeind starts.
package main

import (
	"os"

	"github.com/skein-dev/skein/runtime/runc/transfer"
)

func main() { os.Exit(transfer.Main(os.Args[1:])) }
