// An instance of `shop` that answers with its port, and calls `shop` by name at /call.
package main

import (
	"io"
	"net/http"
	"os"
)

func main() {
	http.HandleFunc("/", func(out http.ResponseWriter, _ *http.Request) { io.WriteString(out, os.Args[1]) })
	http.HandleFunc("/call", func(out http.ResponseWriter, _ *http.Request) {
		answer, err := Call("shop", "/")
		if err != nil {
			http.Error(out, err.Error(), http.StatusInternalServerError)
			return
		}
		defer answer.Body.Close()
		io.Copy(out, answer.Body)
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[1], nil))
}
