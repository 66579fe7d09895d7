import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.logging.Level;
import java.util.logging.Logger;

/** The payments service: the JDK's HTTP server in front of the bank. */
public final class Payments {
  private static final Logger LOG = Logger.getLogger("payments");
  private static final HttpClient CLIENT =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private static final Map<String, Integer> TAX_PERCENT = Map.of("book", 7, "mug", 19, "shirt", 19);
  private static final long REFUND_DURATION_MS = 40_000;
  private static final Object LEDGER = new Object();
  private static final Object ACCOUNTS = new Object();
  private static final long RECONCILIATION_STEP_MS = 200;
  private static final AtomicBoolean IS_RECONCILING = new AtomicBoolean();
  private static final int AUDIT_ENTRY_BYTES = 1000;
  private static final Queue<List<byte[]>> AUDIT_TRAIL = new ConcurrentLinkedQueue<>();

  public static void main(String[] args) throws IOException {
    int port = Integer.parseInt(System.getenv("PORT"));
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext("/charge", Payments::charge);
    server.createContext("/refund", Payments::refund);
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
    LOG.info("payments listening");
  }

  private static void charge(HttpExchange exchange) throws IOException {
    String customer = exchange.getRequestHeaders().getFirst("x-customer");
    try {
      int tax = taxPercent(exchange.getRequestURI().getQuery().replaceFirst("^sku=", ""));
      applyFaults();
      audit();
      startReconciliation();
      callBank("/authorize", customer);
      LOG.info("charged " + customer + " with " + tax + "% tax");
    } catch (RuntimeException | OutOfMemoryError e) {
      LOG.log(Level.SEVERE, "charge failed", e);
      respond(exchange, 500);
      throw e;
    }
    respond(exchange, 200);
  }

  private static void applyFaults() throws IOException {
    try {
      Thread.sleep(setting("delay_ms"));
      synchronized (LEDGER) {
        synchronized (ACCOUNTS) {
          Thread.sleep(setting("lock_ms"));
        }
      }
    } catch (InterruptedException e) {
      throw new IOException(e);
    }
    if (Math.random() * 100 < setting("error_percent")) {
      throw new IllegalStateException("no exchange rate");
    }
  }

  /** Injected fault: heap leak. Nothing removes entries from the audit trail. */
  private static void audit() throws IOException {
    List<byte[]> entries = new ArrayList<>();
    for (int remaining = setting("audit_kb"); remaining > 0; remaining--) {
      entries.add(new byte[AUDIT_ENTRY_BYTES]);
    }
    if (!entries.isEmpty()) {
      AUDIT_TRAIL.add(entries);
    }
  }

  private static void startReconciliation() throws IOException {
    if (setting("reconcile") == 1 && !IS_RECONCILING.getAndSet(true)) {
      new Thread(Payments::reconcile, "reconciliation").start();
    }
  }

  /** Injected fault: deadlock. A charge takes the same locks in the opposite order. */
  private static void reconcile() {
    try {
      while (true) {
        synchronized (ACCOUNTS) {
          Thread.sleep(RECONCILIATION_STEP_MS);
          synchronized (LEDGER) {
            LOG.fine("accounts match the ledger");
          }
        }
        Thread.sleep(RECONCILIATION_STEP_MS);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** The fault laboratory changes settings while the process runs, one per file. */
  private static int setting(String name) throws IOException {
    String directory = System.getenv("SETTINGS_DIR");
    if (directory == null || !Files.exists(Path.of(directory, name))) {
      return 0;
    }
    return Integer.parseInt(Files.readString(Path.of(directory, name)));
  }

  /** Planted problem: exception. Gift cards have no entry, so unboxing throws. */
  private static int taxPercent(String sku) {
    return TAX_PERCENT.get(sku);
  }

  /** Planted problem: crash. The scenario kills the process during the sleep. */
  private static void refund(HttpExchange exchange) throws IOException {
    String customer = exchange.getRequestHeaders().getFirst("x-customer");
    callBank("/lookup", customer);
    LOG.info("refunding " + customer);
    try {
      Thread.sleep(REFUND_DURATION_MS);
    } catch (InterruptedException e) {
      throw new IOException(e);
    }
    respond(exchange, 200);
  }

  private static void callBank(String path, String customer) throws IOException {
    URI uri = URI.create(System.getenv("BANK_URL") + path);
    HttpRequest request = HttpRequest.newBuilder(uri).header("x-customer", customer).build();
    try {
      int status = CLIENT.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
      if (status != 200) {
        throw new IllegalStateException("the bank responded with " + status);
      }
    } catch (InterruptedException e) {
      throw new IOException(e);
    }
  }

  private static void respond(HttpExchange exchange, int status) throws IOException {
    try (exchange) {
      exchange.sendResponseHeaders(status, 2);
      exchange.getResponseBody().write(new byte[] {'{', '}'});
    }
  }
}
