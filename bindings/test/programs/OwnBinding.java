/** "OwnBinding PATH" loads the library as a program does that has a binding of its own. */
final class OwnBinding {
  private OwnBinding() {}

  @SuppressWarnings("restricted")
  public static void main(String[] args) {
    System.load(args[0]);
  }
}
