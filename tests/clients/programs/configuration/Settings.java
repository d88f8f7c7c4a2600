package example;

import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.endpoint.event.RefreshEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An application that shows its properties, and how often it has reloaded them. */
@SpringBootApplication
@RestController
public class Settings {
    private final AtomicInteger reloads = new AtomicInteger();
    private final Environment environment;

    Settings(Environment environment) {
        this.environment = environment;
    }

    // It counts before the reload, so a test that sees new properties also sees their count.
    @Order(0)
    @EventListener(RefreshEvent.class)
    void countReload() {
        reloads.incrementAndGet();
    }

    @GetMapping("/reloads")
    String reloads() {
        return reloads.toString();
    }

    @GetMapping("/properties")
    String properties() {
        return environment.resolvePlaceholders("${colour:absent} ${db.host:absent} ${db.user:absent}");
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Settings.class, arguments);
        // Spring logs "Started" a little earlier, and ignores a change that it sees in between.
        IO.println("Settings is ready");
    }
}
