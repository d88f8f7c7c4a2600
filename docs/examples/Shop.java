package example;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalancerClient;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** An instance of `shop` that answers with its port, and calls `shop` by name. */
@SpringBootApplication
@RestController
public class Shop {
    private final String port;
    private final RestClient balanced;

    Shop(@Value("${server.port}") String port, LoadBalancerClient balancer) {
        this.port = port;
        this.balanced = RestClient.builder().requestInterceptor(new LoadBalancerInterceptor(balancer)).build();
    }

    @GetMapping("/")
    String port() {
        return port;
    }

    @GetMapping("/call")
    String call() {
        return balanced.get().uri("http://shop/").retrieve().body(String.class);
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
