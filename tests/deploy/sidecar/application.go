// The two services of sidecar.md. With a proxy it is checkout, and otherwise shop.
//
// checkout calls shop at its start, for each request and after SIGTERM, and logs the
// first and the last result.
package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func cart() string {
	proxy := os.Getenv("SERVICE_REGISTRY_PROXY")
	if proxy == "" {
		return "apples"
	}
	answer, err := http.Get(proxy + "/shop/cart")
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	return string(body)
}

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	fmt.Println("first:", cart())
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, cart()) })
	go http.ListenAndServe(":8000", nil)
	<-stop
	// A proxy that was stopped at the same moment has closed its port by then.
	time.Sleep(2 * time.Second)
	fmt.Println("last:", cart())
}
