package shop;

import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.client.ResourceAccessException;
import org.springframework.web.client.RestClient;

/** The conformance application for Spring Boot. */
@SpringBootApplication
@RestController
public class Shop {
    private static final Logger LOG = LoggerFactory.getLogger(Shop.class);

    private final JdbcTemplate database;
    private final RabbitTemplate broker;
    private final RestClient client;

    static class ReportException extends RuntimeException {
        ReportException(String message) {
            super(message);
        }
    }

    Shop(JdbcTemplate database, RabbitTemplate broker, RestClient.Builder clients) {
        this.database = database;
        this.broker = broker;
        this.client = clients.build();
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    @GetMapping("/items/{id}")
    String item(@PathVariable int id) {
        return database.queryForObject("SELECT name FROM items WHERE id = ?", String.class, id);
    }

    @GetMapping("/orders")
    List<String> orders() {
        var ids = database.query("SELECT id, item_id FROM orders", (row, index) -> row.getInt("item_id"));
        return ids.stream().map(this::item).toList();
    }

    @GetMapping("/health")
    String health() {
        return "ok";
    }

    @PostMapping("/pay")
    String pay(@RequestParam int order) {
        throw new IllegalStateException("card declined for order " + order);
    }

    @GetMapping("/report")
    String report() {
        throw new ReportException("report store is unavailable");
    }

    @GetMapping("/rates")
    String rates() {
        return client.get().uri(System.getenv("RATES_URL")).retrieve().body(String.class);
    }

    @GetMapping("/slow")
    String slow() throws InterruptedException {
        Thread.sleep(1000);
        return "done";
    }

    @PostMapping("/emails")
    @ResponseStatus(HttpStatus.ACCEPTED)
    void sendEmail(@RequestParam String number) {
        broker.convertAndSend("emails", number);
    }

    @RabbitListener(queues = "emails")
    void deliver(String number) {
        if (Integer.parseInt(number) % 4 == 0) {
            throw new IllegalStateException("mailbox " + number + " is full");
        }
    }

    @ExceptionHandler
    @ResponseStatus(HttpStatus.SERVICE_UNAVAILABLE)
    void unavailable(ReportException error) {
        LOG.error(error.getMessage(), error);
    }

    @ExceptionHandler
    @ResponseStatus(HttpStatus.GATEWAY_TIMEOUT)
    void timedOut(ResourceAccessException error) {
        LOG.error(error.getMessage(), error);
    }
}
