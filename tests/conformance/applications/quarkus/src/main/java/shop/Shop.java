package shop;

import io.quarkus.logging.Log;
import jakarta.inject.Inject;
import jakarta.ws.rs.GET;
import jakarta.ws.rs.POST;
import jakarta.ws.rs.Path;
import jakarta.ws.rs.ProcessingException;
import jakarta.ws.rs.core.Response;
import java.sql.SQLException;
import java.util.ArrayList;
import javax.sql.DataSource;
import org.eclipse.microprofile.reactive.messaging.Channel;
import org.eclipse.microprofile.reactive.messaging.Emitter;
import org.eclipse.microprofile.reactive.messaging.Incoming;
import org.eclipse.microprofile.rest.client.inject.RestClient;
import org.jboss.resteasy.reactive.RestQuery;
import org.jboss.resteasy.reactive.server.ServerExceptionMapper;

/** The conformance application for Quarkus. */
@Path("/")
public class Shop {
    @Inject DataSource database;
    @RestClient Rates rates;
    @Channel("outbox") Emitter<String> outbox;

    public static class ReportException extends RuntimeException {
        ReportException(String message) {
            super(message);
        }
    }

    @GET
    @Path("items/{id}")
    public String item(int id) throws SQLException {
        try (var connection = database.getConnection();
                var statement = connection.prepareStatement("SELECT name FROM items WHERE id = ?")) {
            statement.setInt(1, id);
            try (var rows = statement.executeQuery()) {
                rows.next();
                return rows.getString("name");
            }
        }
    }

    @GET
    @Path("orders")
    public String orders() throws SQLException {
        var names = new ArrayList<String>();
        try (var connection = database.getConnection();
                var statement = connection.prepareStatement("SELECT id, item_id FROM orders");
                var rows = statement.executeQuery()) {
            while (rows.next()) {
                names.add(item(rows.getInt("item_id")));
            }
        }
        return String.join(",", names);
    }

    @GET
    @Path("health")
    public String health() {
        return "ok";
    }

    @POST
    @Path("pay")
    public String pay(@RestQuery int order) {
        throw new IllegalStateException("card declined for order " + order);
    }

    @GET
    @Path("report")
    public String report() {
        throw new ReportException("report store is unavailable");
    }

    @GET
    @Path("rates")
    public String rates() {
        return rates.current();
    }

    @GET
    @Path("slow")
    public String slow() throws InterruptedException {
        Thread.sleep(1000);
        return "done";
    }

    @POST
    @Path("emails")
    public Response sendEmail(@RestQuery String number) {
        outbox.send(number);
        return Response.accepted().build();
    }

    @Incoming("emails")
    public void deliver(String number) {
        if (Integer.parseInt(number) % 4 == 0) {
            throw new IllegalStateException("mailbox " + number + " is full");
        }
    }

    @ServerExceptionMapper
    public Response unavailable(ReportException error) {
        Log.error(error.getMessage(), error);
        return Response.status(Response.Status.SERVICE_UNAVAILABLE).build();
    }

    @ServerExceptionMapper
    public Response timedOut(ProcessingException error) {
        Log.error(error.getMessage(), error);
        return Response.status(Response.Status.GATEWAY_TIMEOUT).build();
    }
}
