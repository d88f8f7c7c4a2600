import jakarta.servlet.http.*;
import java.io.IOException;
import org.apache.catalina.startup.Tomcat;

/** Tomcat, which responds with the session's id at / and /app/. */
public class Sessions extends HttpServlet {
  protected void doGet(HttpServletRequest request, HttpServletResponse response) throws IOException {
    response.getWriter().print(request.getSession().getId());
  }

  public static void main(String[] arguments) throws Exception {
    var tomcat = new Tomcat();
    tomcat.setPort(Integer.parseInt(arguments[0]));
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    for (var path : new String[] {"", "/app"}) {
      Tomcat.addServlet(tomcat.addContext(path, null), "sessions", new Sessions()).addMapping("/*");
    }
    tomcat.start();
    tomcat.getServer().await();
  }
}
