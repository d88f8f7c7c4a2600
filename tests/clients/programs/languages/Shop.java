import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.Executors;

/** An instance of `shop` that answers with its port, and calls `shop` by name at /call. */
public class Shop {
    public static void main(String[] arguments) throws IOException {
        var port = arguments[0];
        System.setProperty("sun.net.httpserver.nodelay", "true");
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(port)), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", exchange -> {
            try {
                var isCall = exchange.getRequestURI().getPath().equals("/call");
                var body = (isCall ? Registry.call("shop", "/").body() : port).getBytes();
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            } catch (IOException | InterruptedException error) {
                error.printStackTrace();
                exchange.sendResponseHeaders(500, -1);
            } finally {
                exchange.close();
            }
        });
        server.start();
    }
}
