package shop;

import jakarta.ws.rs.GET;
import org.eclipse.microprofile.rest.client.inject.RegisterRestClient;

/** The client of the untraced HTTP service. */
@RegisterRestClient(configKey = "rates")
public interface Rates {
    @GET
    String current();
}
