// Changes one instance of `shop` with HashiCorp's client: `manage ACTION ID [PORT]`.
package main

import (
	"log"
	"os"
	"strconv"

	"github.com/hashicorp/consul/api"
)

func main() {
	client, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		log.Fatal(err)
	}
	agent, id := client.Agent(), os.Args[2]
	switch os.Args[1] {
	case "register":
		port, _ := strconv.Atoi(os.Args[3])
		err = agent.ServiceRegister(&api.AgentServiceRegistration{
			Name: "shop", ID: id, Address: "127.0.0.1", Port: port,
			Checks: api.AgentServiceChecks{
				{HTTP: "http://127.0.0.1:" + os.Args[3] + "/health", Interval: "1s"},
				{TCP: "127.0.0.1:" + os.Args[3], Interval: "1s"},
			},
		})
	case "deregister":
		err = agent.ServiceDeregister(id)
	case "begin-maintenance":
		err = agent.EnableServiceMaintenance(id, "new disk")
	case "end-maintenance":
		err = agent.DisableServiceMaintenance(id)
	default:
		log.Fatal("unknown action: ", os.Args[1])
	}
	if err != nil {
		log.Fatal(err)
	}
}
