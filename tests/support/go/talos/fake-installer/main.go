// Command fake-installer runs slowly enough to be observed, changes nothing, and fails.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"time"
)

func main() {
	size, err := io.Copy(io.Discard, os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	for range 30 {
		fmt.Printf("received %d bytes of configuration and the arguments %q\n", size, os.Args[1:])
		time.Sleep(time.Second)
	}
	os.Exit(7)
}
