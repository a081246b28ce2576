package driver;

import java.io.IOException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;

/** Plays one scenario: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]. */
public final class Driver {
    private Driver() {}

    public static void main(String[] arguments) throws Exception {
        Play play = new Play(arguments);
        switch (arguments[0]) {
            case "hello" -> Hello.play(play);
            case "produce-callbacks" -> Producing.callbacks(play);
            case "produce-idempotent" -> Producing.idempotent(play);
            case "in-flight" -> Producing.inFlight(play);
            case "partitioning" -> Producing.partitioning(play);
            case "payloads" -> Payloads.play(play);
            case "large-records" -> LargeRecords.play(play);
            case "produce-until-told" -> Producing.untilTold(play);
            case "produce-as-told" -> Producing.asTold(play);
            case "consume-automatic" -> Consuming.automatic(play);
            case "consume-manual" -> Consuming.manual(play);
            case "consume-own-offsets" -> Consuming.ownOffsets(play);
            case "saturate" -> Saturating.play(play);
            case "seek" -> Seeking.seek(play);
            case "pause" -> Seeking.pause(play);
            case "group-member" -> GroupMember.play(play);
            // Only the drivers of clients that have share groups contain this class.
            case "share-worker" ->
                Class.forName("driver.ShareWorker").getDeclaredMethod("play", Play.class).invoke(null, play);
            case "topics" -> Topics.play(play);
            case "admin" -> Administration.play(play);
            case "transactions" -> Transactions.play(play);
            default -> throw new IllegalArgumentException("unknown scenario " + arguments[0]);
        }
        // A hanging thread of the client must not keep the program running after the scenario.
        System.exit(0);
    }

    /** Returns true once standard input has ended, which asks the program to finish its work and exit. */
    static BooleanSupplier toldToEnd() {
        AtomicBoolean told = new AtomicBoolean();
        Thread watcher = new Thread(() -> {
            try {
                while (System.in.read() >= 0) { }
            } catch (IOException error) {
                // Treated like the end of the input.
            }
            told.set(true);
        });
        watcher.setDaemon(true);
        watcher.start();
        return told::get;
    }
}
