package dohle;

/**
 * One node of a cluster.
 *
 * @param id its id, from 1
 * @param address where it listens, as {@code IP:PORT}, which is the upstream for a proxy such as Toxiproxy
 * @param advertisedAddress the address that it gives to clients
 */
public record Node(int id, String address, String advertisedAddress) { }
