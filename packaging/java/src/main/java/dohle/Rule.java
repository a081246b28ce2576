package dohle;

/** A failure that a test has asked for. Its methods throw {@link DohleException} after a reset of the cluster. */
public final class Rule {
    private final DevProcess process;
    private final String id;

    Rule(DevProcess process, String id) {
        this.process = process;
        this.id = id;
    }

    /**
     * Counts the requests to which the rule has applied, also after it has ended.
     *
     * @return the number of requests
     */
    public long fired() {
        return Long.parseLong(process.act("fired", id));
    }

    /** Ends the rule. */
    public void remove() {
        process.act("remove", id);
    }
}
