package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/consul/api"
)

var writers = clients(2 * time.Second)

func clients(timeout time.Duration) (all []*api.Client) {
	for url := range strings.SplitSeq(os.Getenv("SERVICE_REGISTRY_URL"), ",") {
		config := &api.Config{Address: url}
		client, err := api.NewClient(config)
		must(err)
		config.HttpClient.Timeout = timeout
		all = append(all, client)
	}
	return all
}

func write(request func(*api.Agent) error) bool {
	for range writers {
		err := request(writers[0].Agent())
		if err == nil {
			return true
		}
		fmt.Fprintln(os.Stderr, "registry:", err)
		writers = append(writers[1:], writers[0])
	}
	return false
}

func watch(readers []*api.Client) {
	options := &api.QueryOptions{WaitTime: 5 * time.Second}
	for {
		entries, meta, err := readers[0].Health().Service("shop", "", true, options)
		if err != nil {
			fmt.Fprintln(os.Stderr, "registry:", err)
			readers, options.WaitIndex = append(readers[1:], readers[0]), 0
			time.Sleep(500 * time.Millisecond)
		} else if meta.LastIndex != options.WaitIndex {
			options.WaitIndex = meta.LastIndex
			ports := []int{}
			for _, entry := range entries {
				ports = append(ports, entry.Service.Port)
			}
			fmt.Println(ports)
		}
	}
}

func main() {
	id := "shop-" + os.Args[1]
	port, err := strconv.Atoi(os.Args[1])
	must(err)
	service := &api.AgentServiceRegistration{
		Name: "shop", ID: id, Address: "127.0.0.1", Port: port, Check: &api.AgentServiceCheck{TTL: "5s"},
	}
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	go watch(clients(7 * time.Second))
	for registered := false; running.Err() == nil; time.Sleep(time.Second) {
		if !registered {
			write(func(agent *api.Agent) error { return agent.ServiceRegister(service) })
		}
		registered = write(func(agent *api.Agent) error { return agent.UpdateTTL("service:"+id, "", api.HealthPassing) })
	}
	write(func(agent *api.Agent) error { return agent.ServiceDeregister(id) })
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
