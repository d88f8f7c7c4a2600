package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	_ "google.golang.org/grpc/xds" // teaches gRPC the scheme xds:
)

func main() {
	channel, err := grpc.NewClient("xds:///shop", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	shop := health.NewHealthClient(channel)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		for word := range strings.FieldsSeq(lines.Text()) {
			name, value, _ := strings.Cut(word, "=")
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
		if answer, err := shop.Check(ctx, &health.HealthCheckRequest{}); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(answer.Status)
		}
		cancel()
	}
}
