package dohle;

/** Narrows a {@link Rule}. Without limits, a rule applies to all requests of its API until it is removed. */
public final class Limit {
    private final String option;

    private Limit(String option) {
        this.option = option;
    }

    /**
     * Applies the rule only to requests for a topic.
     *
     * @param name the name of the topic
     * @return the limit
     */
    public static Limit topic(String name) {
        return new Limit("--topic=" + name);
    }

    /**
     * Applies the rule only to requests for a group.
     *
     * @param id the id of the group
     * @return the limit
     */
    public static Limit group(String id) {
        return new Limit("--group=" + id);
    }

    /**
     * Ends the rule when it has fired a number of times.
     *
     * @param count the number of times, at least 1
     * @return the limit
     */
    public static Limit times(int count) {
        return new Limit("--times=" + count);
    }

    String option() {
        return option;
    }
}
